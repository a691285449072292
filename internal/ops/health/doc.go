// Package health says in sentences what is wrong with a cluster and what to do about it, and what it would mean to stop one of its
// brokers. It asks through the client library alone; the operator's tool and the console show the same findings.
package health
