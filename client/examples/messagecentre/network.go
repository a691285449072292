package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
)

// Network delivers texts to phones.
type Network interface {
	// Send returns nil when the phone has the text.
	Send(ctx context.Context, id, number, text string) error
}

var (
	errSwitchedOff  = errors.New("the phone is switched off")
	errNoSuchNumber = errors.New("no such number")
	errBarred       = errors.New("the number is barred")
	errOverloaded   = errors.New("the network is overloaded")
)

// fakeNetwork prints what phones receive. It fails occasionally, and some phones are temporarily switched off.
type fakeNetwork struct {
	barred string              // numbers that end with this are refused, unless it is empty
	back   func(number string) // called when a phone is switched on again

	mu   sync.Mutex // guards the following
	rand *rand.Rand
	off  map[string]bool
}

func newFakeNetwork(seed uint64, barred string, back func(number string)) *fakeNetwork {
	return &fakeNetwork{barred: barred, back: back, rand: rand.New(rand.NewPCG(seed, 0)), off: make(map[string]bool)}
}

// Send implements Network.
func (n *fakeNetwork) Send(ctx context.Context, id, number, text string) error {
	select {
	case <-time.After(10 * time.Millisecond):
	case <-ctx.Done():
		return ctx.Err()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	luck := n.rand.IntN(100)
	switch {
	case strings.HasPrefix(number, "+0"): // no country has that code
		return errNoSuchNumber
	case n.barred != "" && strings.HasSuffix(number, n.barred):
		return errBarred
	case n.off[number]:
		return errSwitchedOff
	case luck < 3:
		n.off[number] = true
		time.AfterFunc(500*time.Millisecond, func() { n.switchOn(number) })
		return errSwitchedOff
	case luck < 10:
		return errOverloaded
	}
	_, err := fmt.Printf("%s received %s: %s\n", number, id, text)
	return err
}

func (n *fakeNetwork) switchOn(number string) {
	n.mu.Lock()
	delete(n.off, number)
	n.mu.Unlock()
	n.back(number)
}
