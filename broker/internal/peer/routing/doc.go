// Package routing finds where a partition is served: its replica on this broker ([Cluster]), or its leader on any
// broker ([LeaderFinder], [LeaderWatcher]). It sends nothing and checks no rights.
package routing
