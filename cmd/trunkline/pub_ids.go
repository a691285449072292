package main

import (
	"bufio"
	"context"
	"io"

	"github.com/trunkline/trunkline/client"
)

// maxUnprintedIDs bounds the records whose IDs are not printed yet. At the bound, pub waits before it sends more.
const maxUnprintedIDs = 1 << 16

// idPrinter prints the IDs of records in the order of the input, although partitions acknowledge them in any order.
// A nil idPrinter prints nothing.
type idPrinter struct {
	pending chan chan string // has the future result of each record; nil marks the end
	done    chan error
}

// newIDPrinter returns a printer that must be closed.
func newIDPrinter(out io.Writer) *idPrinter {
	p := &idPrinter{pending: make(chan chan string, maxUnprintedIDs), done: make(chan error, 1)}
	go func() {
		w := bufio.NewWriter(out) // it keeps its first error for the last Flush
		for id := receiveOrFlush(p.pending, w); id != nil; id = receiveOrFlush(p.pending, w) {
			_, _ = w.WriteString(receiveOrFlush(id, w) + "\n")
		}
		p.done <- w.Flush()
	}()
	return p
}

// receiveOrFlush flushes w before it waits for a value, so that a program that reads the IDs gets each without delay.
func receiveOrFlush[T any](from <-chan T, w *bufio.Writer) T {
	if len(from) == 0 {
		_ = w.Flush()
	}
	return <-from
}

// reserve takes the next line of the output. The caller must call the result once, which does not block.
func (p *idPrinter) reserve(ctx context.Context) func(client.Receipt, error) {
	if p == nil {
		return func(client.Receipt, error) {}
	}
	id := make(chan string, 1)
	select {
	case p.pending <- id:
	case <-ctx.Done(): // the record will not be sent either
	}
	return func(r client.Receipt, err error) {
		if err != nil {
			id <- ""
			return
		}
		id <- r.ID().String()
	}
}

// close waits until the reserved lines are written.
func (p *idPrinter) close() error {
	if p == nil {
		return nil
	}
	p.pending <- nil
	return <-p.done
}
