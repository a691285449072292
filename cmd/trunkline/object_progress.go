package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/ops/phrase"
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
	return &progressBar{terminal: terminalOf(w), total: total, begun: time.Now()}
}

// terminalOf returns the terminal behind w, or nil if there is none. The bar writes to it directly, because it needs
// carriage returns and contains no text of other users.
func terminalOf(w io.Writer) io.Writer {
	escaping, ok := w.(*escapingWriter)
	if !ok {
		return nil
	}
	if f, ok := escaping.to.(*os.File); ok {
		info, err := f.Stat()
		if null, nullErr := os.Stat(os.DevNull); err != nil || nullErr == nil && os.SameFile(info, null) {
			return nil // the null device is a character device too
		}
	}
	return escaping.to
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
