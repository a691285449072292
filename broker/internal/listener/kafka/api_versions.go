package kafka

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// softwareName is the form that Kafka requires of a client's name and version.
var softwareName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9.-]*[a-zA-Z0-9])?$`)

func (c *conn) apiVersions(_ context.Context, req *kmsg.ApiVersionsRequest) *kmsg.ApiVersionsResponse {
	resp := req.ResponseKind().(*kmsg.ApiVersionsResponse)
	resp.Default()
	cfg := &c.server.cfg
	switch {
	case req.Version >= 3 && !(softwareName.MatchString(req.ClientSoftwareName) && softwareName.MatchString(req.ClientSoftwareVersion)),
		(req.ClusterID == nil) != (req.NodeID == -1):
		resp.ErrorCode = kerr.InvalidRequest.Code
	case req.ClusterID != nil && (*req.ClusterID != cfg.ClusterName || int64(req.NodeID) != int64(cfg.Self)):
		resp.ErrorCode = kerr.RebootstrapRequired.Code // the address that the client remembers belongs to another broker now
	default:
		c.rdkafka = strings.Contains(req.ClientSoftwareName+req.ClientSoftwareVersion, "rdkafka") ||
			strings.HasPrefix(req.ClientSoftwareName, "confluent-kafka")
		atLevel9 := cfg.CheckSafeguards == nil || cfg.CheckSafeguards() == nil
		for _, key := range slices.Sorted(maps.Keys(c.server.apis)) {
			if a := c.server.apis[key]; atLevel9 || !a.level9 {
				resp.ApiKeys = append(resp.ApiKeys, a.versions())
			}
		}
		// Clients use the second version of the transaction protocol only if they find this feature. It never changes,
		// because the listener itself needs the cluster level that transactions need.
		const feature, level = "transaction.version", 2
		resp.SupportedFeatures = []kmsg.ApiVersionsResponseSupportedFeature{{Name: feature, MinVersion: 1, MaxVersion: level}}
		resp.FinalizedFeatures = []kmsg.ApiVersionsResponseFinalizedFeature{{Name: feature, MinVersionLevel: level, MaxVersionLevel: level}}
		resp.FinalizedFeaturesEpoch = 1
		if atLevel9 {
			for _, feature := range []string{"group.version", "share.version"} {
				resp.SupportedFeatures = append(resp.SupportedFeatures, kmsg.ApiVersionsResponseSupportedFeature{Name: feature, MinVersion: 1, MaxVersion: 1})
				resp.FinalizedFeatures = append(resp.FinalizedFeatures, kmsg.ApiVersionsResponseFinalizedFeature{Name: feature, MinVersionLevel: 1, MaxVersionLevel: 1})
			}
			resp.FinalizedFeaturesEpoch = 2
		}
	}
	return resp
}

// unsupportedAPIVersions answers an ApiVersions request that is too new. Every client can read version 0, and learns
// from it which version to try next.
func (c *conn) unsupportedAPIVersions() kmsg.Response {
	resp := kmsg.NewPtrApiVersionsResponse()
	resp.ErrorCode = kerr.UnsupportedVersion.Code
	resp.ApiKeys = append(resp.ApiKeys, c.server.apis[resp.Key()].versions())
	return resp
}

func (a *api) versions() kmsg.ApiVersionsResponseApiKey {
	return kmsg.ApiVersionsResponseApiKey{ApiKey: a.key, MinVersion: a.min, MaxVersion: a.max}
}
