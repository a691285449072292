package health

// MissedAfter is for tests.
const MissedAfter = missedAfter
