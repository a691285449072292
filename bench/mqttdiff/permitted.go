package mqttdiff

import (
	"strings"

	"github.com/trunkline/trunkline/bench/differential"
)

// observation is a field in which the answers to a step differ.
type observation struct {
	differential.Mismatch
	step differential.Step
}

// Permitted is the complete list, as in docs/mqtt.md. The sections are those of MQTT 5. An entry needs no judge if the
// answers leave it out (message.go), or if Mosquitto is led to the specified result (corrections.go).
var Permitted = differential.Permissions[observation]{
	{
		Name: "Overlapping subscriptions",
		Text: "A message that matches several subscriptions of a session arrives once, with the highest QoS and all " +
			"identifiers. Mosquitto can send a copy for each. Section 3.3.4 allows both.",
	},
	{
		Name: "Order",
		Text: "The retained messages of a new subscription may come in another order, and QoS 0 does not overtake messages " +
			"that wait for the client's Receive Maximum. Sections 4.6 and 4.9 leave both open.",
	},
	{
		Name: "QoS 2", Judge: expiredInFlight,
		Text: "Subscribers receive a message without waiting for its publisher's PUBREL, as section 4.3.3 allows. Neither " +
			"server repeats an unacknowledged message that has expired, but Trunkline sends a PUBREL for it. By the same " +
			"section, the client would otherwise discard the next message with that packet ID.",
	},
	{
		Name: "Shared subscriptions", Judge: sharedQoS,
		Text: "The granted QoS is at most 1 (section 3.8.4), and another member may get a message (section 4.8.2).",
	},
	{
		Name: "Reason codes", Judge: reasonCodes,
		Text: "A topic name with a wildcard is reported as invalid (section 3.14.2.1), not as a malformed packet. A publisher " +
			"is never told that no subscriber matches, which section 3.4.2.1 makes optional.",
	},
	{
		Name: "A client's own will",
		Text: "A will is not sent to the connection that causes it, because that ends first (section 3.1.2.5). The session " +
			"therefore gets it without the DUP flag, and may miss it at QoS 0.",
	},
	{
		Name: "Mosquitto's departures from the specification",
		Text: "Trunkline publishes a will without a delay when a connection is taken over (section 3.1.4), and a delayed will " +
			"as soon as its session ends (section 3.1.3.2.2). Subscribing again replaces all options (section 3.8.4). " +
			"An unacknowledged message counts towards the Receive Maximum even after it has expired (section 4.9).",
	},
}

func sharedQoS(o observation) differential.Verdict {
	shared := strings.HasPrefix(o.step.Text("to", ""), "$share/")
	return differential.Diverged.If(shared && strings.HasPrefix(o.Field, "Codes[") && o.Peer == "[2]" && o.Trunkline == "[1]")
}

func expiredInFlight(o observation) differential.Verdict {
	return differential.Tolerated.If(o.Peer == differential.Absent && strings.HasPrefix(o.Field, "ReleasedAfterExpiry["))
}

func reasonCodes(o observation) differential.Verdict {
	const malformedPacket, topicNameInvalid = "0x81", "0x90"
	return differential.Tolerated.If(strings.HasPrefix(o.Field, "Disconnect[") && o.Peer == malformedPacket && o.Trunkline == topicNameInvalid)
}
