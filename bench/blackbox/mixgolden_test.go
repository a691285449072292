//go:build mix

package blackbox

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestMixedGolden reads the golden frames of every supported release.
func TestMixedGolden(t *testing.T) {
	for commit := range strings.FieldsSeq(earlierCommits + previousCommit) {
		_, src := release(t, commit)
		requireGolden(t, src)
	}
}

func requireGolden(t *testing.T, src string) {
	t.Helper()
	vectors, err := filepath.Glob(filepath.Join(src, "protocol", "wire", "testdata", "*.bin"))
	require.NoError(t, err)
	require.NotEmpty(t, vectors)
	for _, path := range vectors {
		b, err := os.ReadFile(path)
		require.NoError(t, err)
		kind, body, err := frame.NewReader(bytes.NewReader(b)).Next()
		require.NoError(t, err, path)
		if message := messageOf(kind); message != nil {
			require.NoError(t, message.Decode(body), path)
		} else {
			require.Equal(t, protocol.KindDeliver, kind, path) // its body is no message
		}
	}
}

func messageOf(k protocol.Kind) interface{ Decode([]byte) error } {
	switch k {
	case protocol.KindError:
		return new(wire.Error)
	case protocol.KindHello:
		return new(wire.Hello)
	case protocol.KindHelloOK:
		return new(wire.HelloOK)
	case protocol.KindPing, protocol.KindPong:
		return new(wire.Ping)
	case protocol.KindMetadataSubscribe:
		return new(wire.MetadataSubscribe)
	case protocol.KindMetadataChange:
		return new(wire.MetadataChange)
	case protocol.KindHeartbeat:
		return new(wire.Heartbeat)
	case protocol.KindOverload:
		return new(wire.Overload)
	case protocol.KindForward:
		return new(wire.Forward)
	case protocol.KindMetadata:
		return new(wire.Metadata)
	case protocol.KindLeaderChange:
		return new(wire.LeaderChange)
	case protocol.KindGoAway:
		return new(wire.GoAway)
	case protocol.KindProduceOpen:
		return new(wire.ProduceOpen)
	case protocol.KindProduceOpenOK:
		return new(wire.ProduceOpenOK)
	case protocol.KindProduceAck:
		return new(wire.ProduceAck)
	case protocol.KindRequest, protocol.KindLargeRequest:
		return new(wire.Request)
	case protocol.KindResponse:
		return new(wire.Response)
	}
	return consumeMessageOf(k)
}

func consumeMessageOf(k protocol.Kind) interface{ Decode([]byte) error } {
	switch k {
	case protocol.KindConsumeOpen:
		return new(wire.ConsumeOpen)
	case protocol.KindConsumeOpenOK:
		return new(wire.ConsumeOpenOK)
	case protocol.KindActivate:
		return new(wire.Activate)
	case protocol.KindCredit:
		return new(wire.Credit)
	case protocol.KindAck:
		return new(wire.Ack)
	case protocol.KindAckOK:
		return new(wire.AckOK)
	case protocol.KindRevoke:
		return new(wire.Revoke)
	case protocol.KindRelease:
		return new(wire.Release)
	case protocol.KindDeactivated:
		return new(wire.Deactivated)
	case protocol.KindGap:
		return new(wire.Gap)
	case protocol.KindJoin:
		return new(wire.Join)
	case protocol.KindShare:
		return new(wire.Share)
	case protocol.KindExtend:
		return new(wire.Extend)
	}
	return workMessageOf(k)
}

func workMessageOf(k protocol.Kind) interface{ Decode([]byte) error } {
	switch k {
	case protocol.KindWorkOpen:
		return new(wire.WorkOpen)
	case protocol.KindWorkOpenOK:
		return new(wire.WorkOpenOK)
	case protocol.KindJobs:
		return new(wire.Jobs)
	case protocol.KindSettle:
		return new(wire.Settle)
	case protocol.KindSettled:
		return new(wire.Settled)
	}
	return keyMessageOf(k)
}

func keyMessageOf(k protocol.Kind) interface{ Decode([]byte) error } {
	switch k {
	case protocol.KindCaughtUp:
		return new(wire.CaughtUp)
	case protocol.KindKeyOpen:
		return new(wire.KeyOpen)
	case protocol.KindKeyOpenOK:
		return new(wire.KeyOpenOK)
	case protocol.KindKeyRequest:
		return new(wire.KeyRequest)
	case protocol.KindKeyResponse:
		return new(wire.KeyResponse)
	}
	return nil
}
