package protocol

// RetentionLoss begins the reason that a broker's status gives for a subscription that has lost records. Never change it: tools compare it.
const RetentionLoss = "retention removed unacknowledged records"
