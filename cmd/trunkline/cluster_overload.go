package main

import (
	"fmt"
	"io"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

// printOverload prints, for each overloaded broker, the cause and who is held back.
func printOverload(w io.Writer, brokers []client.BrokerStatus) error {
	const most = 10
	for _, b := range brokers {
		o := b.Overload
		if o == nil {
			continue
		}
		if _, err := fmt.Fprintf(w, "\n%s\n", health.DescribeOverload(b.ID, o)); err != nil {
			return err
		}
		if len(o.HeldBack) == 0 {
			continue
		}
		err := table(w, "HELD BACK\tCLASS\tBYTES\tTOTAL WAIT", o.HeldBack[:min(len(o.HeldBack), most)], func(h client.HeldBack) string {
			return fmt.Sprintf("%s\t%d\t%s\t%v", printable(health.AccountName(h.Account)), h.Class, phrase.Size(h.Bytes), h.Wait.Round(time.Millisecond))
		})
		if left := o.HeldBackTotal - most; err == nil && left > 0 {
			_, err = fmt.Fprintf(w, "and %d more; --json lists %d in all\n", left, len(o.HeldBack))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
