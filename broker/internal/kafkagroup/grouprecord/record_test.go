package grouprecord

import (
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

// checkValue checks an encoding that must never change, and that it may grow but not shrink.
func checkValue[T any](t *testing.T, value T, b []byte, parse func([]byte) (T, error), want string) {
	require.Equal(t, want, hex.EncodeToString(b))
	got, err := parse(append(b, 0, 1, 2)) // the 0 stands for Group.Recoveries
	require.NoError(t, err)
	require.Equal(t, value, got)
	for n := range b {
		_, err := parse(b[:n])
		require.ErrorIs(t, err, ErrUnreadable)
	}
	b[0]++
	_, err = parse(b)
	require.ErrorIs(t, err, ErrUnreadable)
}

func TestValues(t *testing.T) {
	g := Group{
		Owner: "o", State: Stable, StateTime: 1, Generation: 2, ProtocolType: "t", Protocol: "p", Leader: "m", Topics: []protocol.TopicID{3},
		Members: []Member{{"m", "i", "c", "h", 4, 5, []Protocol{{"p", []byte{6}}}, []string{"a"}, []byte{7}, Subscription{}, Progress{}}}, OffsetBytes: 8,
	}
	checkValue(t, g, g.Append(nil), ParseGroup, "0100026f06020402740270026d020602026d026902630268080a0202700206020261020710")
	m := Member{ID: "m", Subscription: Subscription{"r", "u", "x", []string{"a"}}}
	checkValue(t, m, m.AppendMember(nil), ParseMember, "01026d0000000000000000027202750278020261")
	p := Progress{Epoch: 2, PreviousEpoch: 1, Assigned: PartitionSet{{Topic: 3, Partition: 4}: 1}, Revoking: PartitionSet{}}
	checkValue(t, p, p.AppendProgress(nil), ParseProgress, "0104020206080200")
	o := Offset{1, -1, "m", 2, 3, "a"}
	checkValue(t, o, o.Append(nil), ParseOffset, "010201026d04060261")
}

func TestKeys(t *testing.T) {
	tp := protocol.TopicPartition{Topic: 1, Partition: 2}
	for raw, want := range map[string]Key{"gab": {Kind: KindGroup, Group: "ab"}, string(OffsetKey("ab", tp)): {KindOffset, "ab", tp}, "o\x00\x01": {}, "t": {}} {
		got, ok := ParseKey([]byte(raw))
		require.Equal(t, want, got)
		require.Equal(t, want.Kind != 0, ok)
	}
	require.Equal(t, "6f00026162000000000000000100000002", hex.EncodeToString(OffsetKey("ab", tp)))
	require.EqualValues(t, 0, PartitionOf("a")) // FNV-1a gives 0xe40c292c
	require.EqualValues(t, 1, PartitionOf(""))  // and 0x811c9dc5
}
