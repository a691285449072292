// Package intervalstats counts a broker's activity in 15-minute intervals, and keeps the last day in one file.
//
// It reads the totals of the broker's metrics once a minute, so a crash loses up to a minute of counts. An interval is
// marked as suspect after a crash, a change of the clock or a missed reading. Intervals in which the broker did not run
// are absent.
package intervalstats
