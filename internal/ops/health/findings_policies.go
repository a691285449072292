package health

import (
	"fmt"
	"strings"

	"github.com/trunkline/trunkline/internal/ops/phrase"
)

// policiesWithoutAuthor finds policies whose dead letters strict mode cannot check. It is no warning, because these subscriptions work as they did before.
func (c *Snapshot) policiesWithoutAuthor() []Finding {
	const most = 20
	for _, b := range c.responding() {
		if len(b.Authorless) == 0 {
			continue
		}
		named := b.Authorless[:min(len(b.Authorless), most)]
		list := strings.Join(named, ", ")
		if left := b.AuthorlessTotal - len(named); left > 0 {
			list += fmt.Sprintf(" and %d more", left)
		}
		return []Finding{clusterFinding(Info, "policies_without_author",
			fmt.Sprintf("Dead letters of %s are written without a check of rights or quota, because the policy has no author: %s.",
				phrase.Plural(b.AuthorlessTotal, "subscription"), list),
			"Check the dead-letter topic with `trunkline subscription policy TOPIC SUBSCRIPTION`. Then repeat the command with "+
				"`--dead-letter-topic NAME`, as the identity that is to be the author.").affecting(b.Authorless)}
	}
	return nil
}
