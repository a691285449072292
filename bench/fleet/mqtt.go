package fleet

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/outage"
)

// prime sends one message from one device to another. The brokers create their storage for MQTT at first use, which is neither
// part of what a device costs nor of the time that it takes to connect.
func (p *play) prime(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, upLimit)
	defer cancel()
	for i := range p.mqtt.MQTTAddresses() {
		if err := p.primeBroker(ctx, i); err != nil {
			return fmt.Errorf("the first MQTT message of broker %d: %w", i+1, err)
		}
	}
	return nil
}

func (p *play) primeBroker(ctx context.Context, i int) error {
	name, got := fmt.Sprint("first-", i), false
	d := &device{
		name: name, filter: name, brokers: p.mqtt.MQTTAddresses()[i : i+1], wires: new(driver.Wires),
		received: func([]byte) { got = true }, acked: func([]byte) {},
	}
	if _, err := d.connect(ctx, 0); err != nil {
		return err
	}
	defer d.drop()
	defer context.AfterFunc(ctx, d.drop)()
	d.publish(name, []byte(name))
	for !got || len(d.unacked) > 0 {
		if err := d.read(); err != nil {
			return err
		}
	}
	return nil
}

// join connects the devices, and sums up how they did.
func (p *play) join(ctx context.Context, o Join) error {
	o.Subscribers, o.Deadline, o.AtOnce = p.mqtt.MQTTAddresses(), p.Deadline, max(p.AtOnce/p.Processes, 1)
	begin := time.Now()
	reports, err := p.ask(ctx, Order{Join: &o}, p.Deadline+handshakeLimit)
	if err != nil {
		return err
	}
	p.arrived(reports)
	p.MQTT = &MQTT{JoinSeconds: time.Since(begin).Seconds()}
	if p.Never > 0 {
		p.Note = fmt.Sprintf("only %d of %d clients connected in %.0fs (the deadline is %v), and the figures are for those",
			p.Came, p.Clients, p.MQTT.JoinSeconds, p.Deadline)
		p.Say("  %s; one error: %s", p.Note, p.FirstError)
	}
	return nil
}

// drain ends the traffic, and returns the flows of all processes with the counts of their messages.
func (p *play) drain(ctx context.Context) ([]Flow, error) {
	reports, err := p.ask(ctx, Order{Drain: p.Patience}, p.Patience)
	var flows []Flow
	for _, r := range reports {
		flows = append(flows, r.Flows...)
		p.MQTT.Foreign += r.Foreign
	}
	p.MQTT.count(flows)
	p.MQTT.judge(p.system.About())
	return flows, err
}

// mqttIdle measures what sessions cost that do nothing: connected ones, or those whose devices have left.
func mqttIdle(offline bool) func(ctx context.Context, p *play) error {
	return func(ctx context.Context, p *play) error {
		err := p.rest(ctx, func() error { return p.join(ctx, Join{FanIn: 1, Leave: offline}) })
		if err != nil {
			return err
		}
		flows, err := p.drain(ctx)
		if gone := len(slices.DeleteFunc(flows, func(f Flow) bool { return f.Online })); gone > 0 {
			p.Note = fmt.Sprintf("%d of %d clients connected within %v, but %d of them were not connected at the end", p.Came, p.Clients, p.Deadline, gone)
		}
		return err
	}
}

// mqttThroughput measures how many messages are acknowledged and delivered. A publisher waits for both, so the rate is one that
// the system can sustain, and no backlog grows.
func mqttThroughput(ctx context.Context, p *play) error {
	defer p.follow(ctx)()
	if err := p.join(ctx, Join{FanIn: p.FanIn, Publishers: p.mqtt.MQTTAddresses()}); err != nil {
		return err
	}
	o := Traffic{From: time.Now().Add(barrier), Window: p.InFlight, Bytes: p.Bytes}
	if _, err := p.ask(ctx, Order{Traffic: &o}, 0); err != nil {
		return err
	}
	sleepUntil(ctx, o.From.Add(p.Warmup))
	p.costs.begin()
	begin := time.Since(o.From)
	sleepUntil(ctx, time.Now().Add(p.Duration))
	p.settle()
	end := time.Since(o.From)
	flows, err := p.drain(ctx)
	done := p.MQTT.latencies(flows, begin, end)
	p.MQTT.Throughput = &Throughput{PerSecond: float64(done) / (end - begin).Seconds()}
	if done > 0 {
		p.MQTT.Throughput.NodesMicros, p.MQTT.Throughput.ClientsMicros = 1e6*p.NodesCPU/float64(done), 1e6*p.ClientsCPU/float64(done)
	}
	return err
}

// mqttKill kills a broker while every device receives messages. The publishers are connected to the other brokers, and each
// publishes an additional message as soon as the process is gone, so that no device has to wait for its next regular one.
// A system of one process is restarted.
func mqttKill(ctx context.Context, p *play) error {
	defer p.follow(ctx)()
	node, err := p.leader(ctx, p.mqtt.MQTTLeaders)
	if err != nil {
		return err
	}
	survivors := slices.Clone(p.mqtt.MQTTAddresses())
	victim, alone := survivors[node-1], len(survivors) == 1
	if !alone {
		survivors = slices.Delete(survivors, node-1, node)
	}
	if err := p.join(ctx, Join{FanIn: 1, Publishers: survivors}); err != nil {
		return err
	}
	o := Traffic{From: time.Now().Add(barrier), Every: p.Every, Bytes: p.Bytes}
	if _, err := p.ask(ctx, Order{Traffic: &o}, 0); err != nil {
		return err
	}
	p.costs.begin()
	sleepUntil(ctx, o.From.Add(p.Warmup+p.Quiet))
	if leaders, err := p.mqtt.MQTTLeaders(ctx); err == nil { // they may have moved
		p.Led = len(slices.DeleteFunc(leaders, func(id int) bool { return id != node }))
	}
	step := p.killStep(node)
	step.Probe = func(ctx context.Context, _ []int) error {
		_, err := p.ask(ctx, Order{Probe: true}, 0)
		return err
	}
	if alone {
		step.Restore = outage.Each(p.system.Start)
	}
	t, err := inject(ctx, step)
	if err != nil {
		return err
	}
	e := episode{began: t.Began, down: t.Down}
	sleepUntil(ctx, e.down.Add(p.Duration))
	p.settle()
	flows, err := p.drain(ctx)
	p.MQTT.latencies(flows, p.Warmup, e.began.Sub(o.From))
	p.MQTT.Failover = failover(flows, victim, o.From, e)
	return err
}

// count counts what became of all messages and sessions.
func (m *MQTT) count(flows []Flow) {
	for _, f := range flows {
		m.Forgotten += f.Forgotten
		m.Sent += len(f.Trips)
		for _, t := range f.Trips {
			m.Repeated += t.Repeats
			switch {
			case t.Acked == 0:
				m.Unacked++
			case t.Delivered == 0:
				m.Lost++
			}
			if t.Overtaken {
				m.Reordered++
			}
		}
	}
}

// judge notes which of the system's guarantees were violated. QoS 1 allows repeats.
func (m *MQTT) judge(a driver.About) {
	for _, v := range []struct {
		promised bool
		count    int
		what     string
	}{
		{a.Durable, m.Lost, "acknowledged messages were not delivered in time"},
		{a.Durable, m.Forgotten, "sessions were lost"},
		{a.Ordered, m.Reordered, "messages were delivered out of order"},
		{true, m.Foreign, "messages were damaged, or were meant for the devices of another process"},
	} {
		if v.promised && v.count > 0 {
			m.Violations = append(m.Violations, fmt.Sprintf("%d %s", v.count, v.what))
		}
	}
}

// latencies sums up the messages that were done between two times, and returns their number.
func (m *MQTT) latencies(flows []Flow, begin, end time.Duration) int {
	var acks, deliveries []time.Duration
	for _, f := range flows {
		for _, t := range f.Trips {
			if done := t.done(); done > begin && done <= end {
				acks, deliveries = append(acks, t.Acked-t.Sent), append(deliveries, t.Delivered-t.Sent)
			}
		}
	}
	m.Ack, m.Delivery = spread(acks), spread(deliveries)
	return len(acks)
}

// failover sums up when each device received again. Only a message that was published after the broker was gone counts.
func failover(flows []Flow, victim string, from time.Time, e episode) *Failover {
	var reconnected, moved, stayed []time.Duration
	var out Failover
	for _, f := range flows {
		first := time.Duration(0)
		for _, t := range f.Trips {
			if t.Sent >= e.down.Sub(from) && t.Delivered > 0 && (first == 0 || t.Delivered < first) {
				first = t.Delivered
			}
		}
		displaced := slices.Contains(f.Left, victim)
		if displaced {
			out.Displaced++
		}
		if displaced && f.Connected.After(e.began) {
			reconnected = append(reconnected, f.Connected.Sub(e.began))
		}
		switch after := first - e.began.Sub(from); {
		case len(f.Trips) == 0: // its publisher never connected
		case first == 0:
			out.Silent++
		case displaced:
			moved = append(moved, after)
		default:
			stayed = append(stayed, after)
		}
	}
	out.Reconnected, out.Moved, out.Stayed = spread(reconnected), spread(moved), spread(stayed)
	return &out
}
