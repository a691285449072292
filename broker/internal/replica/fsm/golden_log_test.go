package fsm

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// frozenLog is a Raft log as brokers have written it, an entry a line: index, command, value and data of the result, chain hash after it.
// The last line is the snapshot then. Every release must replay it to the same state. What a new version of commands adds comes behind it,
// by -update.
const frozenLog = "testdata/replay.txt"

var update = flag.Bool("update", false, "write the frozen log anew")

func TestFrozenLogReplays(t *testing.T) {
	if *update {
		writeFrozenLog(t)
	}
	text, err := os.ReadFile(frozenLog)
	require.NoError(t, err)
	var log []logged
	versions := map[byte]bool{}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	snapshot := lines[len(lines)-1]
	for _, line := range lines[:len(lines)-1] {
		field := strings.Split(line, " ")
		require.Len(t, field, 5)
		number := func(i int) uint64 {
			n, err := strconv.ParseUint(field[i], 10, 64)
			require.NoError(t, err)
			return n
		}
		raw := func(i int) []byte {
			b, err := hex.DecodeString(field[i])
			require.NoError(t, err)
			return b
		}
		e := logged{index: number(0), cmd: raw(1), result: sm.Result{Value: number(2), Data: raw(3)}, hash: [32]byte(raw(4))}
		versions[e.cmd[0]] = true
		log = append(log, e)
	}
	for v := byte(state.VersionFirst); v <= byte(state.VersionWorkQueues); v++ {
		require.True(t, versions[v], "no command of version %d", v)
	}
	for _, sizes := range [][]int{{0}, {len(log)}} {
		r := newReplica(t, storefs.NewMem())
		r.replay(log, sizes)
		require.Equal(t, snapshot, hex.EncodeToString(r.snapshot()))
		closeReplica(t, r)
	}
}

func writeFrozenLog(t *testing.T) {
	const named = protocol.NamedProducerBit
	entries := story()
	add := func(cmd []byte) {
		entries = append(entries, logged{index: uint64(len(entries) + 3), cmd: bytes.Clone(cmd)})
	}
	add(state.EpochBegin(2, 1, 1, 1)) // too late
	b := state.NewOps(1, 1300)        // of an epoch that is over
	b.Add(state.SetStart(60))
	add(b.Bytes())
	for i, version := range []state.Version{state.VersionFirst, state.VersionProducerExpiry} {
		b.Reset(version, 2, 1400+int64(i)*(100+idle))
		b.Add(state.Append(makeBatch(1, 0, 44, 4))) // twice
		b.Add(state.Append(makeBatch(1, 0, 99, 1))) // a gap
		for id := range protocol.ProducerID(4) {
			b.Add(state.ProducerOpen(named|(id+3), 1)) // more than there is room for
		}
		b.Add(state.Append(makeBatch(named|3, 0, 0, 2))) // an old epoch
		b.Add(state.CursorOpen("b", 1000))
		b.Add(state.CursorAck("a", 3, 60)) // an activation that is over
		b.Add(state.CursorDelete("a"))
		b.Add(state.CursorOpen("a", 0))
		b.Add(state.SetStart(1 << 40))
		add(b.Bytes())
	}
	const used = 1500 + 100 + idle
	b.Reset(state.VersionSubscriptionExpiry, 2, used) // what is there counts as used now
	b.Add(state.CursorForget("b", used))
	b.Add(state.CursorActivate("a"))
	add(b.Bytes())
	b.Reset(state.VersionSubscriptionExpiry, 2, used-50) // a clock that was set back
	b.Add(state.CursorOpen("b", 0))
	add(b.Bytes())
	b.Reset(state.VersionSubscriptionExpiry, 2, used+100)
	b.Add(state.CursorOpen("a", 0))
	b.Add(state.CursorForget("a", used+50))
	b.Add(state.CursorForget("b", used+50))
	b.Add(state.CursorForget("b", used+50)) // again
	add(b.Bytes())
	b.Reset(state.VersionWorkQueues, 2, used+200)
	b.Add(state.QueueOpen("a", 0, []byte("policy")))
	step := state.Step{Number: 1, Changes: []state.Change{
		{Kind: state.Grant, From: 46, Count: 9}, {Kind: state.End, From: 46, Count: 1, Held: 1, Outcome: state.Done},
		{Kind: state.End, From: 47, Count: 1, Held: 1, Outcome: state.Rejected, Outputs: state.DeadLetter, Text: "no"},
		{Kind: state.Retry, From: 48, Count: 1, Held: 1, At: used}, {Kind: state.Park, Text: "k"},
	}}
	b.Add(state.QueueStep("a", &step))
	b.Add(state.QueueStep("a", &step)) // again
	b.Add(state.CursorActivate("a"))   // it is shared
	b.Add(state.QueueOpen("c", 0, nil))
	b.Add(state.QueueClose("c"))
	add(b.Bytes())
	add(state.EpochBegin(9, 1, 1, 1)) // ends what was granted ahead
	r, entries := tell(t, entries)
	defer closeReplica(t, r)
	var out strings.Builder
	for _, e := range entries {
		fmt.Fprintf(&out, "%d %x %d %x %x\n", e.index, e.cmd, e.result.Value, e.result.Data, e.hash)
	}
	fmt.Fprintf(&out, "%x\n", r.snapshot())
	require.NoError(t, os.WriteFile(frozenLog, []byte(out.String()), 0o644))
}
