package native

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

func isIdle(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// TestAckRingModel drives a ring with any order of events against a plain list.
func TestAckRingModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := newAckRing()
		var want []wire.ProduceAck // of all that was pushed, as answered
		answered, pushed, refused, written := 0, 0, false, 0
		var got []byte
		ended := false
		var asked <-chan struct{} // by the last room
		take := func() {
			if ended {
				return
			}
			got, ended = r.take(got, 0, 0)
			reader, n := frame.NewReader(bytes.NewReader(got)), 0
			for {
				k, body, err := reader.Next()
				if errors.Is(err, io.EOF) {
					break
				}
				require.NoError(t, err)
				require.Equal(t, protocol.KindProduceAck, k)
				var a wire.ProduceAck
				require.NoError(t, a.Decode(body))
				require.Equal(t, want[n], a)
				n++
			}
			written = n
		}
		failed := false
		for range rapid.IntRange(0, 300).Draw(t, "steps") {
			free, drained := r.hasSpace()
			require.Equal(t, pushed-written < protocol.MaxInFlightBatches, free)
			require.Equal(t, answered == pushed || refused && answered == pushed-1, isIdle(drained))
			if asked != nil {
				require.Equal(t, isIdle(drained), isIdle(asked), "told with the last answer, and not before")
			}
			if asked = drained; isIdle(drained) {
				asked = nil // a batch may follow
			}
			switch rapid.IntRange(0, 3).Draw(t, "op") {
			case 0:
				if free && !refused {
					r.push(&batch.Header{BaseSequence: protocol.Sequence(pushed), Count: 1, Length: 5}, make([]byte, batch.HeaderSize), time.Time{})
					want = append(want, wire.ProduceAck{BaseSequence: protocol.Sequence(pushed), Count: 1, BaseOffset: protocol.Offset(pushed)})
					pushed++
					if rapid.IntRange(0, 20).Draw(t, "refuse") == 0 {
						refused = true
						r.refuse(backend.Ack{Err: protocol.Errorf(protocol.CodeOverloaded, "no")})
						want[pushed-1] = wire.ProduceAck{BaseSequence: protocol.Sequence(pushed - 1), Count: 1, Code: protocol.CodeOverloaded, Message: "no"}
					}
				}
			case 1, 2:
				open := pushed
				if refused {
					open--
				}
				if answered < open {
					a := backend.Ack{Offset: protocol.Offset(answered)}
					if !failed && rapid.IntRange(0, 40).Draw(t, "fail") == 0 {
						failed = true
						a = backend.Ack{Err: protocol.Errorf(protocol.CodeNotLeader, "gone")}
						want[answered] = wire.ProduceAck{BaseSequence: protocol.Sequence(answered), Count: 1, Code: protocol.CodeNotLeader, Message: "gone"}
					}
					require.EqualValues(t, answered, r.complete(a).base)
					answered++
				}
			case 3:
				take()
			}
		}
		if !failed && !refused {
			r.finish(nil)
		}
	})
}
