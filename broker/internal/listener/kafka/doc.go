// Package kafka serves Kafka's wire protocol. It only translates requests into calls of [backend.Principal], which makes
// every decision about rights, quotas and the audit.
//
// # Requests
//
// The table in apis.go lists the requests and versions that are served, and ApiVersions is derived from it. A handler is
// a method of conn that takes the decoded request and returns its response. Its context ends with the connection. Any
// other request or version closes the connection, as it does in Kafka.
//
// # Connections
//
// A connection has two goroutines. The reader reads and decodes requests, and so notices at once when the client goes.
// The writer runs their handlers one at a time, and writes the responses in the order of the requests.
//
// Produce is the exception, because each request would otherwise wait for an fsync of its own. Its handler runs in the
// reader, queues the batches and returns a function that the writer calls to wait for the response. That function may
// run at the same time as the handler of a later Produce, but no other handler ever does.
//
// # Authentication
//
// A client may authenticate with SASL. If it sends any request other than ApiVersions instead, it is authenticated by its
// TLS certificate, or as anonymous. Handlers other than those of ApiVersions and SASL therefore always have a principal,
// and it stays the same until the connection ends.
//
// # Bounds
//
// limits.go states the bounds and timeouts. Produce requests and other large ones count against the broker's budget of
// requests for as long as they are held, and the records of a fetch against that of deliveries. Fetch sessions have
// a budget of their own.
package kafka
