// Package intervalstats counts what a broker does by quarter of an hour, and keeps the last day.
//
// It reads the totals of the broker's metrics once a minute, and owns one file with the quarters. A broker that crashes loses the counts of up to a
// minute; the quarter is suspect then, as it is when the clock was set or the process missed a reading.
// Quarters in which the broker did not run are missing.
//
// Bounds: kept quarters.
package intervalstats
