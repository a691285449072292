package floor

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/internal/wait"
)

// NodeCommand is the argument with which the driver starts this program, which must then call [RunNode].
const NodeCommand = "floor-node"

const (
	certificateFile = "../certificate.pem" // from a node's working directory
	redialPause     = 10 * time.Millisecond
)

// entry is a batch on its way to the disk.
type entry struct {
	batch  []byte
	from   *conn
	number uint64 // counts the batches of its connection from 1
	led    bool   // it is from a producer
	end    int64  // in the log of led batches, once it is saved
}

type node struct {
	store     *store
	followers []*conn
	wake      chan struct{} // has a token when there is work for a round
	buffers   sync.Pool     // of *[]byte
	consumers atomic.Int32

	mu        sync.Mutex
	queue     []entry
	saved     []entry  // the batches that this node leads, and that wait for a majority
	committed uint64   // the number of batches before those
	matched   []uint64 // how many batches each follower has
	readable  int64    // the end of the last committed batch in its log
	flushed   int64    // how much of that log its file has
	progress  *sync.Cond
}

// RunNode serves at an address, with its files in the working directory, until ctx ends or a file fails.
func RunNode(ctx context.Context, addr string, peers []string) error {
	config, configErr := loadTLS(certificateFile)
	files, storeErr := openStore()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err := errors.Join(configErr, storeErr, err); err != nil {
		return err
	}
	n := &node{store: files, wake: make(chan struct{}, 1), matched: make([]uint64, len(peers))}
	n.buffers.New, n.progress = func() any { return new([]byte) }, sync.NewCond(&n.mu)
	group, ctx := errgroup.WithContext(ctx)
	context.AfterFunc(ctx, func() { _ = listener.Close() }) // The process ends, and its connections with it.
	group.Go(func() error {
		for {
			c, err := listener.Accept()
			if err != nil {
				return err
			}
			go n.serve(ctx, c, config)
		}
	})
	group.Go(func() error { return n.run(ctx, peers, config) })
	return group.Wait()
}

// serve ends a connection at its first error, which the other side reports.
func (n *node) serve(ctx context.Context, plain net.Conn, config *tls.Config) {
	c, err := handshake(ctx, plain, tls.Server, config)
	if err != nil {
		return
	}
	defer func() { _ = c.Close() }()
	role := make([]byte, 1)
	if _, err := io.ReadFull(c, role); err != nil {
		return
	}
	if role[0] == roleConsumer {
		n.deliver(c)
		return
	}
	for number := uint64(1); ; number++ {
		b, err := readBatch(c, *n.buffers.Get().(*[]byte))
		if err != nil {
			return
		}
		n.mu.Lock()
		n.queue = append(n.queue, entry{batch: b, from: c, number: number, led: role[0] == roleProducer})
		n.mu.Unlock()
		wait.Signal(n.wake)
	}
}

// run connects to the followers, and then replicates and saves all waiting batches in one round after another.
func (n *node) run(ctx context.Context, peers []string, config *tls.Config) error {
	for _, addr := range peers {
		if err := n.connect(ctx, addr, config); err != nil {
			return err
		}
	}
	for round := []entry(nil); ; {
		select {
		case <-n.wake:
		case <-ctx.Done():
			return nil
		}
		runtime.Gosched() // Readers that are ready join this round.
		n.mu.Lock()
		round, n.queue = n.queue, round[:0]
		n.mu.Unlock()
		if err := errors.Join(n.replicate(round), n.save(round)); err != nil {
			return err
		}
	}
}

// connect waits for a follower to start.
func (n *node) connect(ctx context.Context, addr string, config *tls.Config) error {
	c, err := dial(ctx, addr, config, roleLeader)
	for err != nil && wait.For(ctx, redialPause) {
		c, err = dial(ctx, addr, config, roleLeader)
	}
	if err != nil {
		return err
	}
	index := len(n.followers)
	n.followers = append(n.followers, c)
	go func() {
		_ = c.eachAcknowledgement(func(batches uint64) { // The next write reports a lost connection.
			n.mu.Lock()
			defer n.mu.Unlock()
			n.matched[index] = batches
			n.commit()
		})
	}()
	return nil
}

func (n *node) replicate(round []entry) error {
	for _, follower := range n.followers {
		for _, e := range round {
			if e.led {
				_, _ = follower.Write(e.batch) // The flush reports an error.
			}
		}
		if err := follower.flush(); err != nil {
			return err
		}
	}
	return nil
}

func (n *node) save(round []entry) (err error) {
	if len(round) > 0 {
		err = n.store.save(round)
	}
	if err == nil && n.consumers.Load() > 0 {
		err = n.store.led.buffer.Flush()
	}
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for i, e := range round {
		n.buffers.Put(&e.batch)
		if e.led {
			n.saved = append(n.saved, e)
		} else if isLastOfItsConnection(round, i) {
			e.from.acknowledge(e.number)
		}
	}
	n.flushed = n.store.led.size - int64(n.store.led.buffer.Buffered())
	n.commit()
	return nil
}

func isLastOfItsConnection(entries []entry, i int) bool {
	return !slices.ContainsFunc(entries[i+1:], func(later entry) bool { return later.from == entries[i].from })
}

// commit answers the producers whose batches a majority has. The caller holds mu.
func (n *node) commit() {
	done := 0
	for done < len(n.saved) && n.isReplicated(n.committed+uint64(done)+1) {
		done++
	}
	for i, e := range n.saved[:done] {
		n.readable = e.end
		if isLastOfItsConnection(n.saved[:done], i) {
			e.from.acknowledge(e.number)
		}
	}
	n.saved, n.committed = n.saved[done:], n.committed+uint64(done)
	n.progress.Broadcast()
}

// isReplicated reports whether a majority, of which this node is one, has so many batches.
func (n *node) isReplicated(batches uint64) bool {
	copies := 1
	for _, matched := range n.matched {
		if matched >= batches {
			copies++
		}
	}
	return 2*copies > 1+len(n.matched)
}

// deliver sends a consumer the committed part of the log. It notices that the consumer has left only at its next write.
func (n *node) deliver(c *conn) {
	n.consumers.Add(1)
	defer n.consumers.Add(-1)
	wait.Signal(n.wake) // The round flushes the log.
	for buf, at := make([]byte, socketBuffer), int64(0); ; {
		n.mu.Lock()
		for min(n.readable, n.flushed) <= at {
			n.progress.Wait()
		}
		part := buf[:min(min(n.readable, n.flushed)-at, socketBuffer)]
		n.mu.Unlock()
		if _, err := n.store.led.file.ReadAt(part, at); err != nil || c.send(part) != nil {
			return
		}
		at += int64(len(part))
	}
}
