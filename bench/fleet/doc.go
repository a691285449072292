// Package fleet measures what a cluster does for thousands of clients: how they connect all at once, publish beside each other, live
// through the death of nodes, and what they cost while they do nothing.
//
//	Run (parent)                                client process (Main), one for each 1 000 clients
//	  starts a cluster, plays a scenario,         its clients are goroutines, each with a client object as an
//	  judges what it is told                      application makes it (driver.Application)
//	      | Task, then Orders  --- stdin -->        connect, publish, stop
//	      | <-- stdout --- Reports                  one for each Order, and a Live every second
//
// Clients connect and publish at times that the parent names, so that all processes begin at the same moment. Everything is bounded: a
// client that is not connected within Options.Deadline counts as one that never came, a publish without an answer within
// Options.Patience as failed, and the run goes on. Client processes end with the parent, however it ends.
//
// All messages that the fleet publishes are read in the end and checked with package verify.
//
// The scenarios whose names begin with "mqtt-" use the same processes with another client: every system gets the MQTT devices of
// this package, which check each message as it is delivered.
//
// Clients, nodes and bench share the processors of one machine; so the processor time of nodes and of clients is reported beside every
// figure.
package fleet
