package main

import (
	"fmt"
	"io"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// gapRow is a range of offsets that a recovery has skipped.
type gapRow struct {
	From      uint64    `json:"from"`
	To        uint64    `json:"to"` // exclusive
	LostSince time.Time `json:"lost_since,omitzero"`
	Recovered time.Time `json:"recovered"`
}

func newGapRow(g protocol.Gap) gapRow {
	r := gapRow{From: uint64(g.From), To: uint64(g.To), Recovered: time.UnixMilli(int64(g.TimeMs)).UTC()}
	if g.LostSinceMs != 0 {
		r.LostSince = time.UnixMilli(int64(g.LostSinceMs)).UTC()
	}
	return r
}

// printGaps leaves out the gaps that retention has passed.
func printGaps(w io.Writer, partitions []partitionRow) error {
	var lines []string
	for _, p := range partitions {
		for _, g := range p.Gaps {
			since := "?"
			if !g.LostSince.IsZero() {
				since = g.LostSince.Format(time.RFC3339)
			}
			if g.To >= p.Start {
				lines = append(lines, fmt.Sprintf("%d\t%d\t%d\t%s\t%s", p.Partition, g.From, g.To, since, g.Recovered.Format(time.RFC3339)))
			}
		}
	}
	if len(lines) == 0 {
		return nil
	}
	fmt.Fprintln(w, "\nRecoveries have skipped these offsets. Any records that had them are lost.")
	return table(w, "PARTITION\tFROM\tCONTINUES AT\tLOST SINCE\tRECOVERED", lines, func(line string) string { return line })
}
