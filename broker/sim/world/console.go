package world

import (
	"errors"
	"fmt"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/sockets"
)

// console looks at the cluster from inside a broker, as the console and the alarms do. Every broker must answer unless
// there is a fault, and the path must give a tenant no further rights.
func (c *call) console() error {
	n := c.targets("broker")[0]
	p := n.process.Load()
	if !n.ready() || p != n.process.Load() || !locked(c.world, n.inService) {
		return errNothingToDo
	}
	ctx, cancel := c.request()
	defer cancel()
	statusAs := func(identity string) ([]client.BrokerStatus, error) {
		inside, err := c.connect(ctx, p.sockets, "console", identity, sockets.InProcessOption(p.broker.Load().DialInProcess).(client.Option))
		if err != nil {
			return nil, err
		}
		defer closing(inside)
		return inside.Admin().ClusterStatus(ctx)
	}
	if c.config.Has("access") {
		brokers, _ := statusAs(c.topic.Tenant)
		for _, b := range brokers {
			if b.Err == nil {
				return fmt.Errorf("%w: broker %d has shown its status to a tenant", errWrong, b.ID)
			}
		}
	}
	brokers, err := statusAs("operator")
	for _, b := range brokers {
		err = errors.Join(err, b.Err)
	}
	if !locked(c.world, n.inService) { // the client cannot outlive its broker
		return errNothingToDo
	}
	return err
}
