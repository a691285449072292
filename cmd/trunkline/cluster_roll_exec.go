package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/protocol"
)

// awaitDrained waits until a broker leads nothing that others can lead, and nothing stops with it but what may pause. It names that.
func (r *roller) awaitDrained(ctx context.Context, id protocol.BrokerID) error {
	pausing := ""
	err := r.waitUntil(ctx, r.wait, id, func(facts *health.Snapshot) string {
		left, _ := facts.DrainStatus(id)
		pausing = facts.PauseWarning(id)
		if left == "" && !r.pauses {
			return pausing
		}
		return left
	})
	if err == nil && pausing != "" {
		r.logf("broker %d: %s", id, pausing)
	}
	return err
}

// expand puts a broker's ID and addresses into a command. They are quoted: a broker names its addresses itself, and is not to run anything
// on this machine.
func expand(command string, b client.Broker) string {
	host, _, err := net.SplitHostPort(b.Listen)
	if err != nil {
		host = b.Listen
	}
	return strings.NewReplacer("{id}", fmt.Sprint(uint64(b.ID)), "{listen}", shellQuote(b.Listen), "{admin}", shellQuote(b.Admin), "{host}", shellQuote(host)).Replace(command)
}

// shellQuote makes one word of text for sh, as it is if it has only characters of addresses.
func shellQuote(text string) string {
	plain := func(r rune) bool {
		return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune(".:-_%", r)
	}
	if text != "" && !strings.HasPrefix(text, "-") && strings.IndexFunc(text, func(r rune) bool { return !plain(r) }) < 0 {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// maxCommandOutput bounds what is kept of a command's output for an error.
const maxCommandOutput = 4 << 10

// runCommand runs a command under sh for at most limit. What it prints goes to out, and the end of it into the error.
func runCommand(ctx context.Context, command string, limit time.Duration, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.WaitDelay = time.Second // what the command started may hold its output open
	var said tailBuffer
	both := io.MultiWriter(out, &said)
	cmd.Stdout, cmd.Stderr = both, both // one writer: os/exec writes from one goroutine
	err := cmd.Run()
	if errors.Is(err, exec.ErrWaitDelay) {
		return nil // it has ended well, and what it left behind runs on
	}
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		err = errors.New(describeTimeout(ctx, limit))
	}
	return fmt.Errorf("`%s`: %w: %s", command, err, bytes.TrimSpace(said))
}

// tailBuffer keeps the last maxCommandOutput bytes of what is written.
type tailBuffer []byte

func (t *tailBuffer) Write(p []byte) (int, error) {
	*t = append(*t, p...)
	*t = append((*t)[:0], (*t)[max(0, len(*t)-maxCommandOutput):]...)
	return len(p), nil
}
