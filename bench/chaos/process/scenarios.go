// Package process harms the processes of brokers: with signals, control groups, and failpoints of the build that `make faults` makes.
package process

import (
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
)

// restartLimit is what all brokers may take together: they start, hear each other, and ask a heartbeat later whether anybody leads.
var restartLimit = fault.Limit{Max: 3500 * time.Millisecond}

// longEnough is how long faults last whose alarm is demanded.
var longEnough = fault.Span{Low: fault.AlarmWithin, High: fault.AlarmWithin + 2*time.Second}

// alarmPace starves no broker, which would be an alarm of its own.
const alarmPace = 300

var noneKind = fault.Kind{Name: "none", New: func(*fault.Stage) fault.Fault { return fault.None{} }}

// Scenarios are the scenarios of this package.
var Scenarios = []fault.Scenario{
	{
		Name: "none", Matrix: "0", Fault: noneKind, Target: fault.Nobody, Steady: true, Hold: fault.Seconds(1, 3),
		Must: []fault.Evidence{fault.Never("takeovers")}, Doc: "nothing happens",
	},
	{
		Name: "leader", Matrix: "1", Fault: fault.Killing, Target: fault.Leader, Steady: true, Limit: fault.LeaderLimit,
		Must: []fault.Evidence{fault.Some("takeovers")}, Doc: "SIGKILL the leader of a partition",
	},
	{Name: "sigkill", Matrix: "1", Fault: fault.Killing, Target: fault.Anyone, Doc: "SIGKILL a broker"},
	{Name: "sigkill-rush", Matrix: "2", Fault: fault.Killing, Target: fault.Anyone, Rush: true, Doc: "SIGKILL brokers without waiting for those before"},
	{Name: "sigkill-all", Matrix: "3", Fault: fault.Killing, Target: fault.Everyone, Limit: restartLimit, Doc: "SIGKILL all brokers at once"},
	{
		Name: "stop-leader", Matrix: "8", Fault: stopKind, Target: fault.Leader, Steady: true, Hold: fault.Seconds(2, 6),
		Limit: fault.SilentLimit, Must: []fault.Evidence{fault.Some("stopped")},
		Doc: "SIGSTOP the leader of a partition for seconds, then SIGCONT",
	},
	{
		Name: "stop-short", Matrix: "9", Fault: stopKind, Target: fault.Anyone, Steady: true,
		Wait: fault.Millis(100, 400), Hold: fault.Millis(100, 400),
		Limit: fault.SilentLimit, Must: []fault.Evidence{fault.Some("stopped")},
		Doc: "SIGSTOP a broker for 0.1 to 0.4 s, as a virtual machine that is denied the processor",
	},
	{
		Name: "long-kill", Matrix: "1", Fault: fault.Killing, Target: fault.Anyone, Steady: true, Hold: longEnough, Pace: alarmPace,
		Doc: "SIGKILL a broker, which stays away for long enough to raise an alarm: see --alarms",
	},
	{
		Name: "long-stop", Matrix: "8", Fault: stopKind, Target: fault.Anyone, Steady: true, Hold: longEnough, Pace: alarmPace,
		Must: []fault.Evidence{fault.Some("stopped")}, Doc: "the same with SIGSTOP",
	},
	{
		Name: "failed-fsync", Matrix: "18", Fault: failedFsync, Target: fault.Leader, Steady: true, Must: []fault.Evidence{fault.Some("failed-fsync")},
		Doc: "one fsync fails, of the Raft log and of a segment in turns: the process ends and acknowledges nothing more",
	},
	{
		Name: "short-write", Matrix: "19", Fault: shortWrite, Target: fault.Anyone, Steady: true, Must: []fault.Evidence{fault.Some("short-write")},
		Doc: "a write to a segment fails after half of its bytes",
	},
	{
		Name: "slow-fsync", Matrix: "21", Fault: slowFsync, Target: fault.Leader, Steady: true, Hold: fault.AWhile,
		Must: []fault.Evidence{fault.Some("slow-fsync"), fault.Never("takeovers")},
		Doc:  "each fsync of a broker takes 50 ms more: nobody may lead anew",
	},
	{
		Name: "lag", Matrix: "26", Fault: fault.Killing, Target: fault.Follower, Hold: fault.Seconds(5, 8),
		Must: []fault.Evidence{fault.AtLeast(0.5, "snapshots_installed")}, // one in four comes before the snapshot is there
		Doc:  "a follower is away until the Raft log that it needs is compacted: it must be sent a snapshot, and is killed again meanwhile",
	},
	{
		Name: "panic-leader", Matrix: "30", Fault: panicLeader, Target: fault.Leader, Steady: true,
		Must: []fault.Evidence{fault.Some("panic-leader")}, Doc: "a leader panics at a point of a record's road, another one each time",
	},
	{
		Name: "panic-follower", Matrix: "30", Fault: panicFollower, Target: fault.Follower, Steady: true,
		Must: []fault.Evidence{fault.Some("panic-follower")}, Doc: "a follower does",
	},
	{
		Name: "clock", Matrix: "36", Fault: clock, Target: fault.Leader, Steady: true, Hold: fault.AWhile, Must: []fault.Evidence{fault.Some("clock"), fault.Never("takeovers")},
		Doc: "a broker's wall clock jumps by an hour, forward and back in turns",
	},
	{
		Name: "clock-retention", Matrix: "36", Fault: clockRetention, Target: fault.Leader, Steady: true, Hold: fault.Seconds(4, 6), Pace: fault.FivePace,
		Must: fault.Undeposed(fault.Some("clock_retention_steps"), fault.Some("clock_retention_removed"), fault.Never("clock_retention_broken")),
		Doc:  "the same beside a topic with retention by age: nothing younger is removed, and everything older once the clock is right again",
	},
	{
		Name: "throttle", Matrix: "37", Fault: throttleKind, Target: fault.Leader, Steady: true, Hold: fault.Seconds(55, 60),
		Limit: fault.StarvedLimit, Must: []fault.Evidence{fault.AtLeast(100, "throttled_periods"), {Counter: "throttled_flaps", Most: 3}},
		Doc: "the leader of a partition gets a tenth of a processor for a minute",
	},
	{
		Name: "oom", Matrix: "37", Fault: oomKind, Target: fault.Leader, Limit: fault.StarvedLimit, Must: []fault.Evidence{fault.Some("oom_kills")},
		Doc: "the kernel kills the leader of a partition for want of memory",
	},
}

// Rows is the former name of Scenarios.
//
// Deprecated: Use Scenarios.
var Rows = Scenarios
