package health

import (
	"fmt"

	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// provider finds brokers that cannot fetch the keys of the identity provider.
func (c *Snapshot) provider() []Finding {
	var failing, keyless []protocol.BrokerID
	var cause string
	for _, b := range c.responding() {
		if b.ProviderError == "" {
			continue
		}
		failing, cause = append(failing, b.ID), b.ProviderError
		if b.ProviderKeys == 0 {
			keyless = append(keyless, b.ID)
		}
	}
	if len(failing) == 0 {
		return nil
	}
	severity, effect := Warning, "Tokens signed by a known key are still accepted, even if the provider has withdrawn it."
	if len(keyless) > 0 {
		severity, effect = Critical, fmt.Sprintf("None of its tokens is accepted by %s.", phrase.Brokers(keyless))
	}
	return []Finding{clusterFinding(severity, "identity_provider_unusable",
		fmt.Sprintf("The keys of the identity provider cannot be fetched by %s (%q). %s", phrase.Brokers(failing), cause, effect),
		"Check the provider, the brokers' network path to it, and auth.oidc_issuer and auth.oidc_ca.")}
}
