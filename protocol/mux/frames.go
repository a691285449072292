package mux

import "encoding/binary"

// The frame header of yamux.
const (
	headerSize = 12

	typeData         = 0
	typeWindowUpdate = 1
	typePing         = 2
	typeGoAway       = 3

	flagSYN = 1
	flagACK = 2
	flagFIN = 4
	flagRST = 8
)

// sessionStream carries the grants and the reason of a close. Only a server could open it, and none does, so other
// implementations discard its frames. Stream 0 would not do: js-libp2p ends the session over anything there but pings
// and go-aways.
const sessionStream = 2

type header struct {
	typ        byte
	flags      uint16
	id, length uint32
}

func parseHeader(b []byte) header {
	return header{typ: b[1], flags: binary.BigEndian.Uint16(b[2:]), id: binary.BigEndian.Uint32(b[4:]), length: binary.BigEndian.Uint32(b[8:])}
}

func appendHeader(b []byte, typ byte, flags uint16, id, length uint32) []byte {
	b = binary.BigEndian.AppendUint16(append(b, 0, typ), flags)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, id), length)
}

// dataSize returns how many bytes follow the header.
func (h header) dataSize() int64 {
	if h.typ != typeData {
		return 0
	}
	return int64(h.length)
}
