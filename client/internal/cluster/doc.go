// Package cluster is what a client knows of a cluster, and its connections: the brokers, the topics in use
// and the leaders of their partitions, one connection per broker it needs, and the loop that keeps a stream
// on a partition's leader (Follow).
//
// It knows nothing of producers and subscriptions; those run as sessions inside Follow.
// All methods of Cluster may be called from any goroutine.
//
// Invariants:
//
//  1. What is known of a topic, or of the brokers, is replaced only by what has a higher version; a leader
//     only by one of a higher epoch. So it does not matter which broker a piece of news came from, or when. Who is alive
//     is each broker's own belief: a change of that counts whatever its version.
//  2. Nobody waits for a connection without also hearing of a change of leader: a dead broker holds up
//     nothing that has moved away from it.
//  3. A connection that was made once is made again for ever, with jittered backoff, at leisure unless somebody
//     needs it, until its broker leaves the image or the cluster is closed.
//  4. One connection is looked for first, at the seeds. While nothing is connected, or no broker is known yet, the
//     brokers that were only heard of are tried as well.
//  5. Sessions leave a broker that is about to stop, or silent, only where there is another way: nobody relays to brokers
//     of the first release, and there may be no other broker. The connection to a silent one is kept for a while.
//  6. News of the topics in use is pushed by every connected broker, so that one that dies or is cut off from
//     the others holds nothing back; while a partition is stuck they are asked as well. One with many clients takes
//     its time with news of leaders unless it is pinged, so who waits for such news pings it.
//
// A host name is dialled at all its addresses, one after the other with a head start; see connect.
//
// Bounds: one goroutine per broker, one for refreshing, one that tells which topics are in use, and one that looks for a first
// broker, with one beside it that ends the search when a connection comes from elsewhere; while they dial one per address and
// one per name; retry delays first 0, then 10 ms growing to 250 ms, 1 s in long outages.
package cluster
