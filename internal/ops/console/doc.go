// Package console serves the web pages for people who look after a cluster, and the JSON API that these pages use (openapi.yaml).
//
// The console is a client of the cluster like any other: it asks through the client library, with the token of whoever uses it, and the
// brokers decide what that one may see and change. It keeps nothing on disk, and shares its logins through a SessionStore.
//
// Invariants:
//
//	Inv1  no request is served with another one's rights: a client is opened for one token and used for that alone.
//	Inv2  whoever has shown nothing is let in only on the machine itself, and only while the cluster asks nobody for anything.
//	Inv3  a change needs a header that a page of another site cannot send.
//	Inv4  a cluster is asked only while somebody looks: clients end when they were idle for idleTimeout.
//
// Bounds: the broker's budgets of connections, clients and memory (package httpbudget), or else maxPooledClients clients;
// maxSessions sessions, maxLogins unknown tokens that are tried at once; of an answer pageSize topics,
// subscriptions or transactions, maxClients connections, maxRecords records.
//
// The sources of the pages are in web/src, what is served in static. `make console` builds one from the other. The built files are
// in the repository, so that `go build` needs no Node.js; `make console-check` builds them again from the lock file and compares. Pages poll
// the JSON API, which works through any proxy.
package console
