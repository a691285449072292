package packet

import "fmt"

// Code is a reason code of version 5. The encoder translates it for version 3.1.1, and the decoder translates it back.
type Code uint8

// The reason codes that a broker sends or acts on. In a SUBACK, the codes 0 to 2 are the granted QoS.
const (
	Success                 Code = 0x00
	DisconnectWithWill      Code = 0x04
	NoSubscriptionExisted   Code = 0x11
	UnspecifiedError        Code = 0x80
	MalformedPacket         Code = 0x81
	ProtocolError           Code = 0x82
	ImplementationError     Code = 0x83
	UnsupportedVersion      Code = 0x84
	ClientIDInvalid         Code = 0x85
	BadCredentials          Code = 0x86
	NotAuthorised           Code = 0x87
	ServerUnavailable       Code = 0x88
	ServerBusy              Code = 0x89
	ServerShuttingDown      Code = 0x8B
	BadAuthenticationMethod Code = 0x8C
	KeepAliveTimeout        Code = 0x8D
	SessionTakenOver        Code = 0x8E
	TopicFilterInvalid      Code = 0x8F
	TopicNameInvalid        Code = 0x90
	PacketIDNotFound        Code = 0x92
	ReceiveMaximumExceeded  Code = 0x93
	TopicAliasInvalid       Code = 0x94
	PacketTooLarge          Code = 0x95
	QuotaExceeded           Code = 0x97
	UseAnotherServer        Code = 0x9C
	AdministrativeAction    Code = 0x98
)

// codes has the name of each reason code, and the packets that may carry it.
var codes = [256]struct {
	name    string
	allowed typeSet
}{
	Success:                 {"success", in(ConnAck, PubAck, PubRec, PubRel, PubComp, SubAck, UnsubAck, Disconnect, Auth)},
	0x01:                    {"granted_qos_1", in(SubAck)},
	0x02:                    {"granted_qos_2", in(SubAck)},
	DisconnectWithWill:      {"disconnect_with_will", in(Disconnect)},
	0x10:                    {"no_matching_subscribers", in(PubAck, PubRec)},
	NoSubscriptionExisted:   {"no_subscription_existed", in(UnsubAck)},
	0x18:                    {"continue_authentication", in(Auth)},
	0x19:                    {"reauthenticate", in(Auth)},
	UnspecifiedError:        {"unspecified_error", in(ConnAck, PubAck, PubRec, SubAck, UnsubAck, Disconnect)},
	MalformedPacket:         {"malformed_packet", in(ConnAck, Disconnect)},
	ProtocolError:           {"protocol_error", in(ConnAck, Disconnect)},
	ImplementationError:     {"implementation_error", in(ConnAck, PubAck, PubRec, SubAck, UnsubAck, Disconnect)},
	UnsupportedVersion:      {"unsupported_version", in(ConnAck)},
	ClientIDInvalid:         {"client_id_invalid", in(ConnAck)},
	BadCredentials:          {"bad_credentials", in(ConnAck)},
	NotAuthorised:           {"not_authorised", in(ConnAck, PubAck, PubRec, SubAck, UnsubAck, Disconnect)},
	ServerUnavailable:       {"server_unavailable", in(ConnAck)},
	ServerBusy:              {"server_busy", in(ConnAck, Disconnect)},
	0x8A:                    {"banned", in(ConnAck)},
	ServerShuttingDown:      {"server_shutting_down", in(Disconnect)},
	BadAuthenticationMethod: {"bad_authentication_method", in(ConnAck, Disconnect)},
	KeepAliveTimeout:        {"keep_alive_timeout", in(Disconnect)},
	SessionTakenOver:        {"session_taken_over", in(Disconnect)},
	TopicFilterInvalid:      {"topic_filter_invalid", in(SubAck, UnsubAck, Disconnect)},
	TopicNameInvalid:        {"topic_name_invalid", in(ConnAck, PubAck, PubRec, Disconnect)},
	0x91:                    {"packet_id_in_use", in(PubAck, PubRec, SubAck, UnsubAck)},
	PacketIDNotFound:        {"packet_id_not_found", in(PubRel, PubComp)},
	ReceiveMaximumExceeded:  {"receive_maximum_exceeded", in(Disconnect)},
	TopicAliasInvalid:       {"topic_alias_invalid", in(Disconnect)},
	PacketTooLarge:          {"packet_too_large", in(ConnAck, Disconnect)},
	0x96:                    {"message_rate_too_high", in(Disconnect)},
	QuotaExceeded:           {"quota_exceeded", in(ConnAck, PubAck, PubRec, SubAck, Disconnect)},
	AdministrativeAction:    {"administrative_action", in(Disconnect)},
	0x99:                    {"payload_format_invalid", in(ConnAck, PubAck, PubRec, Disconnect)},
	0x9A:                    {"retain_not_supported", in(ConnAck, Disconnect)},
	0x9B:                    {"qos_not_supported", in(ConnAck, Disconnect)},
	UseAnotherServer:        {"use_another_server", in(ConnAck, Disconnect)},
	0x9D:                    {"server_moved", in(ConnAck, Disconnect)},
	0x9E:                    {"shared_subscriptions_not_supported", in(SubAck, Disconnect)},
	0x9F:                    {"connection_rate_exceeded", in(ConnAck, Disconnect)},
	0xA0:                    {"maximum_connect_time", in(Disconnect)},
	0xA1:                    {"subscription_identifiers_not_supported", in(SubAck, Disconnect)},
	0xA2:                    {"wildcard_subscriptions_not_supported", in(SubAck, Disconnect)},
}

// returnCodes has the reason codes of a CONNACK by their value in version 3.1.1.
var returnCodes = []Code{Success, UnsupportedVersion, ClientIDInvalid, ServerUnavailable, BadCredentials, NotAuthorised}

// String returns a name for logs and metrics.
func (c Code) String() string {
	if name := codes[c].name; name != "" {
		return name
	}
	return fmt.Sprintf("code(%#x)", uint8(c))
}

// Failed reports whether the code is that of an error.
func (c Code) Failed() bool { return c >= UnspecifiedError }

// Fits reports whether a packet of a type can carry the code in a version.
func (c Code) Fits(t Type, v Version) bool {
	switch {
	case v == V5:
		return codes[c].allowed.has(t)
	case t == ConnAck:
		return c == Success || c >= UnsupportedVersion && c <= ServerUnavailable
	case t == SubAck:
		return c <= 2 || c == UnspecifiedError
	}
	return c == Success
}

// Error is a reason code with an explanation.
type Error struct {
	Code Code
	Text string
}

// Errorf returns an Error with a formatted text.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{code, fmt.Sprintf(format, args...)}
}

// Error implements error.
func (e *Error) Error() string { return e.Text }
