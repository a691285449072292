// Package peers runs the scenarios of Rows on any system that a driver knows (package driver), Trunkline or a peer, so that they stand
// beside each other: package outage follows the same schedule of kills and power cuts as chaos.Run, under a trial.Load.
// What it needs of a system is driver.System, and of the driver that it puts a node's data where
// driver.Options.Data says.
//
//	open, create -> warm-up at a fixed rate, open loop -> faults -> every publish answered -> read all from the first on -> judge
//	                                                      each: healthy time, leader as the system tells it, hit, away, prove,
//	                                                            start until healthy, until every partition acknowledges
//
// Nothing is consumed before the end: a message that was delivered before the power went would say nothing about what the system
// still holds. Acknowledged and not read back is lost, read twice without the system's saying so is repeated. A pause is ended by an
// acknowledgement, not by an error. A system is judged by what its driver's About promises, and everything is reported. chaos.Run demands
// more of Trunkline than this: its own replicas read back, their files compared, consumers that live through all of it.
//
// A node that does not become healthy within startLimit, or a partition that acknowledges nothing fault.RecoverLimit later, ends the faults
// and is in Result.Broken; what is there is read back all the same. Messages under way: producers x inFlight.
package peers
