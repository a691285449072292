package model

// Dial is an application's attempt to connect.
type Dial struct {
	Address string
	// Given names the listener whose addresses the application was configured with, and Reached the one at Address.
	Given, Reached string
}

// checkListeners states that brokers send a client only to the listener with which it began.
func (c *checker) checkListeners() {
	for _, d := range c.Dials {
		if d.Reached != d.Given {
			c.report("wrong-listener", "a client of the listener %q was sent to %s", d.Given, d.Address)
			return
		}
	}
}
