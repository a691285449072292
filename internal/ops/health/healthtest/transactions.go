package healthtest

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/client"
)

// Coordinators is a cluster with a fixed list of open transactions.
type Coordinators struct{ List client.TransactionList }

// Transactions implements health.TransactionAdmin.
func (c Coordinators) Transactions(context.Context) (client.TransactionList, error) {
	return c.List, nil
}

// Ongoing returns a Kafka transaction with a timeout of 15 minutes, in calls/0 and in a topic that was deleted.
func Ongoing(id string, age time.Duration) client.TransactionInfo {
	return client.TransactionInfo{
		ID: id, State: client.TransactionOngoing, Started: time.Now().Add(-age), Timeout: 15 * time.Minute,
		Partitions: []client.TransactionPartition{{Topic: "calls", TopicID: 1}, {TopicID: 9, Partition: 1}},
	}
}
