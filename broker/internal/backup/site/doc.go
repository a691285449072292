// Package site gives a broker the role that the archive assigns to its site. A broker of the latest timeline runs an
// [Active], and any other runs a [Standby]. The broker restarts when its role changes.
//
// # Fencing
//
// While there is a standby, every active broker polls the archive by itself, so it needs neither traffic nor a majority to
// find a later timeline. Otherwise one does. A broker that finds one closes its [Gate], records the fact in its data
// directory, and tells its peers, which may lack the store.
//
// # A planned switch
//
// The state of a switch is the metadata's Timeline.SealedFor, so each new leader of the metadata continues it:
//
//	""            The leader waits for a request and for the standby to be ready, and then seals the metadata.
//	the standby   The leader has all partitions sealed. From then on, cuts say that they are final. Once all brokers
//	              of the standby have such a cut, one of them publishes the new timeline as the next cut.
//	this site     The standby has not taken over in time. The leader publishes a cut that is not final, and then lifts
//	              the metadata's seal. Each broker unseals the partitions that it leads.
//
// A broker that is cut off misses the seal. It stops being ready once it hears no majority, and the leader waits for
// that long before the final cut if any broker has not answered.
//
// Only one of the two sites can create the cut after a final one. No final cut can follow the one that calls the switch
// off, because the archiver fixes a cut's number before it asks [Active.SealedFor], which reads the current metadata.
// Each change of the state names the version of the metadata that it follows, so a deposed leader changes nothing.
package site
