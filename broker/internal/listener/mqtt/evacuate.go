package mqtt

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// An evacuation disconnects equal groups of clients in at most evacuationSteps steps, so that the other brokers do not
	// get all logins at once.
	evacuationSteps = 300
	evacuationPause = 100 * time.Millisecond
	// rebindPause is the time between two attempts to bind a port again.
	rebindPause = time.Second
	// lastAcksTime is how long clients have to acknowledge their last deliveries, which another site would otherwise repeat.
	lastAcksTime = 250 * time.Millisecond
)

var errDrained = packet.Errorf(packet.ServerShuttingDown, "this broker is drained: connect to another one")

// Evacuate starts or ends sending clients to other brokers. It does not block. The TCP ports are closed meanwhile, because
// load balancers and clients then try the next address, whereas many clients give up after a refused login.
func (s *Server) Evacuate(on bool) { s.evacuate(on, s.dismissGradually) }

func (s *Server) evacuate(on bool, dismiss func(context.Context)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if on == s.evacuating || s.running.Err() != nil {
		return
	}
	s.endPhase()
	ctx := s.beginPhase()
	if s.evacuating = on; on {
		s.cfg.Log.Info("moving MQTT clients to other brokers", "clients", len(s.conns))
		s.accepting.Go(func() { dismiss(ctx) })
		return
	}
	s.cfg.Log.Info("accepting MQTT clients again")
	for _, port := range s.cfg.Ports {
		if port.QUIC == nil {
			s.accepting.Go(func() { s.reopen(ctx, port) })
		}
	}
}

var errSwitchover = packet.Errorf(packet.ServerShuttingDown, "the cluster is moving to another site: connect again")

// EvacuateSite is Evacuate(true) for a switch to another site, which waits for it. All clients therefore leave together.
func (s *Server) EvacuateSite() {
	s.evacuate(true, func(context.Context) {})
	all := s.all()
	for _, c := range all {
		c.mu.Lock()
		c.leaving = true
		c.mu.Unlock()
	}
	time.AfterFunc(lastAcksTime, func() {
		for _, c := range all {
			c.dismiss(errSwitchover)
		}
	})
}

// beginPhase returns the context that endPhase ends.
func (s *Server) beginPhase() (ctx context.Context) {
	ctx, s.endPhase = context.WithCancel(s.running)
	return ctx
}

func (s *Server) dismissGradually(ctx context.Context) {
	all := s.all()
	for group := range slices.Chunk(all, 1+len(all)/evacuationSteps) {
		if !wait.For(ctx, evacuationPause) {
			return
		}
		for _, c := range group {
			c.dismiss(errDrained)
		}
	}
}

// reopen is servePort for a port that has been closed.
func (s *Server) reopen(ctx context.Context, port Port) {
	for addr := port.Socket.Addr().String(); ctx.Err() == nil; wait.For(ctx, rebindPause) {
		var err error
		if port.Socket, err = port.Reopen(); err == nil {
			s.servePort(ctx, port)
			return
		}
		s.warn("cannot bind an MQTT port again", "address", addr, "error", err)
	}
}

// referElsewhere turns a farewell into a reference to the client's listener on another broker, if one advertises it. The
// choice is random, so that the clients spread.
func (c *conn) referElsewhere(p *packet.Packet) {
	if c.version != packet.V5 || c.port.Name == "" {
		return
	}
	var others []string
	for _, b := range c.server.cfg.Brokers() {
		if addr, _ := b.Listeners.Find(c.port.ListenerID); addr != "" && b.ID != c.server.cfg.Self && b.Alive && b.State == protocol.BrokerActive {
			others = append(others, addr)
		}
	}
	if len(others) > 0 {
		p.Code = packet.UseAnotherServer
		p.Properties = append(p.Properties, packet.Property{ID: packet.ServerReference, Data: []byte(others[rand.IntN(len(others))])})
	}
}
