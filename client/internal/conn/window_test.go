package conn

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/wire"
)

func TestUploadsLeaveRoomAndTakeTurns(t *testing.T) {
	const window, frame = 2 << 20, 64 << 10
	c := &Conn{ok: wire.HelloOK{ConnectionWindow: window, StreamWindow: 256 << 10}}
	var all []*Upload
	open := func() *Upload {
		all = append(all, c.NewUpload(make(chan struct{}, 1)))
		return all[len(all)-1]
	}
	urgent := open()
	require.True(t, urgent.Reserve(frame, 0))
	urgent.Release(frame)
	for range 20 {
		u := open()
		for i := 0; i < 4 && u.Reserve(frame, 16); {
			i++
		}
	}
	require.True(t, urgent.Reserve(frame, 0), "the bulk leaves room for a more urgent class")
	require.True(t, open().Reserve(100, 16), "and for small frames")
	require.Less(t, c.window.used, window/4*3)

	busy, next := all[1], c.window.waiting[0]
	<-next.wake
	busy.Release(3 * frame)
	require.False(t, busy.Reserve(frame, 16), "a stream without a frame in flight goes first")
	require.Len(t, next.wake, 1)
	require.True(t, next.Reserve(frame, 16))
	for _, u := range all {
		u.Close()
	}
	require.Zero(t, c.window.used+len(c.window.waiting))
}
