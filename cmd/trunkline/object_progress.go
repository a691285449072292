package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/trunkline/trunkline/cmd/internal/phrase"
)

const (
	progressInterval = 100 * time.Millisecond
	progressCells    = 30
	progressColumns  = 72 // the longest line
)

// progressBar shows the progress of a transfer on one line of a terminal. It is not safe for concurrent use.
type progressBar struct {
	terminal     io.Writer // nil if nothing is to be shown
	total        int64     // negative if unknown
	begun, drawn time.Time
}

// newProgressBar returns a bar that draws only if w is a terminal.
func newProgressBar(w io.Writer, total int64) *progressBar {
	b := &progressBar{total: total, begun: time.Now()}
	if t, ok := w.(*escapingWriter); ok {
		b.terminal = t.to // the bar needs carriage returns, and contains no text of other users
	}
	return b
}

// update shows that done bytes have been transferred.
func (b *progressBar) update(done int64) {
	if b.terminal == nil || time.Since(b.drawn) < progressInterval {
		return
	}
	b.drawn = time.Now()
	line := phrase.Size(uint64(done))
	if b.total > 0 {
		part := min(float64(done)/float64(b.total), 1) // a file may grow while it is read
		line = fmt.Sprintf("[%-*s] %3d%% %s of %s", progressCells, strings.Repeat("#", int(part*progressCells)), int(100*part), line, phrase.Size(uint64(b.total)))
	}
	if took := time.Since(b.begun); took >= progressInterval {
		line += fmt.Sprintf(", %s/s", phrase.Size(uint64(float64(done)/took.Seconds())))
	}
	_, _ = fmt.Fprintf(b.terminal, "\r%-*s", progressColumns, line) // a transfer does not depend on its display
}

// clear removes the bar, so that the result or an error can take its line.
func (b *progressBar) clear() {
	if !b.drawn.IsZero() {
		_, _ = fmt.Fprintf(b.terminal, "\r%*s\r", progressColumns, "")
	}
}
