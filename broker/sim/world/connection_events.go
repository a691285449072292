package world

import (
	"encoding/json"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
)

const eventsTopic = "connections"

type mqttLogin struct {
	clientID string
	model.Span
}

// readConnectionEvents reads the events of all devices.
func (c *call) readConnectionEvents() error {
	var logins []string
	c.update(func() {
		for _, l := range c.logins {
			if !c.history.InDoubt(l.Span) {
				logins = append(logins, l.clientID)
			}
		}
	})
	if len(logins) == 0 {
		return errNothingToDo
	}
	var events []model.ConnectionEvent
	err := c.scan(c.operator, eventsTopic, func(m *client.Message) {
		var e model.ConnectionEvent
		_ = json.Unmarshal(m.Value, &e) // The model reports an empty event.
		events = append(events, e)
	})
	c.update(func() { c.history.ConnectionEvents, c.history.Logins = events, logins })
	return err
}
