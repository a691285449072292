// Command rating is the consumer of the browser tests. It retries a record that is not JSON for ever.
package main

import (
	"context"
	"encoding/json"
	"log"

	"github.com/trunkline/trunkline/client"
)

func main() {
	ctx := context.Background()
	c, err := client.ConnectFromEnv(ctx)
	if err != nil {
		log.Fatal(err)
	}
	sub, err := c.Subscribe(ctx, "calls", "billing")
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(sub.Run(ctx, func(ctx context.Context, m *client.Message) error {
		if !json.Valid(m.Value) {
			<-ctx.Done()
		}
		return ctx.Err()
	}))
}
