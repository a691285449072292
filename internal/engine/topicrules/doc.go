// Package topicrules holds the rules for topics that brokers and clienttest share: which names, settings and shared
// subscriptions are valid, the defaults, and the disk space that a topic counts against a quota.
//
// The metadata's state machine calls the functions of settings.go when it applies or replays a command. Their results,
// including the texts of errors, are replicated state, and cannot change without a new cluster level. A broker also
// calls them before it proposes, so that it can refuse a mistake without a quorum.
package topicrules
