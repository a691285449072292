package backend

import (
	"cmp"
	"context"
	"fmt"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/transaction"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// requestTable has one [row] for each field of [wire.Request].
var requestTable = []requestRow{
	// Topics and producers.

	row[*wire.MetadataRequest, *wire.Metadata]{
		allow: anybody, // the handler omits what the client may not see
		serveAs: func(p *Principal, ctx context.Context, r *wire.MetadataRequest) (*wire.Metadata, error) {
			return p.metadata(ctx, r), nil
		},
	},
	row[*wire.CreateTopic, *wire.TopicInfo]{
		confirm:    always[*wire.CreateTopic],
		takesSpace: true,
		check:      (*Principal).checkCreateTopic,
		audit: func(_ *Principal, r *wire.CreateTopic) (string, bool) {
			return "topic " + r.Name + ":" + describeNumbers(*r) + describeTopicConfig(r.Config), true
		},
		serve: func(b *Backend, ctx context.Context, r *wire.CreateTopic) (*wire.TopicInfo, error) {
			t, err := b.cfg.Meta.CreateTopic(ctx, *r)
			b.warnOfTwoReplicas(&t)
			return pointerTo(t, err)
		},
	},
	row[*wire.AlterTopic, *wire.TopicInfo]{
		confirm:    always[*wire.AlterTopic],
		takesSpace: true,
		check:      (*Principal).checkAlterTopic,
		audit: func(_ *Principal, r *wire.AlterTopic) (string, bool) {
			return "topic " + r.Name + ":" + describeNumbers(*r), true
		},
		serveAs: func(p *Principal, ctx context.Context, r *wire.AlterTopic) (*wire.TopicInfo, error) {
			if err := p.checkParkedKeys(ctx, r); err != nil {
				return nil, err
			}
			t, err := p.b.cfg.Meta.AlterTopic(ctx, *r)
			if r.Replicas != nil {
				p.b.warnOfTwoReplicas(&t)
			}
			return pointerTo(t, err)
		},
	},
	row[*wire.DeleteTopic, *wire.DeleteTopicOK]{
		confirm: always[*wire.DeleteTopic],
		check:   (*Principal).checkDeleteTopic,
		audit: func(p *Principal, r *wire.DeleteTopic) (string, bool) {
			if r.ID != 0 {
				return p.describeTopicID(r.ID, ""), true
			}
			return describeTopic(r.Name, ""), true
		},
		serve: func(b *Backend, ctx context.Context, r *wire.DeleteTopic) (*wire.DeleteTopicOK, error) {
			id, err := b.cfg.Meta.DeleteTopic(ctx, *r)
			return &wire.DeleteTopicOK{ID: id}, err
		},
	},
	row[*wire.PartitionStateRequest, *wire.PartitionStates]{
		check: func(p *Principal, r *wire.PartitionStateRequest) error {
			return p.checkVisible(r, r.Topic)
		},
		serve: func(b *Backend, ctx context.Context, r *wire.PartitionStateRequest) (*wire.PartitionStates, error) {
			b.awaitTopicCommits(ctx, r.Topic)
			return b.partitionStates(r.Topic)
		},
	},
	// Opening a producer changes the metadata, but every client does it, so it is neither confirmed nor recorded.
	row[*wire.InitProducer, *wire.InitProducerOK]{
		check: (*Principal).checkInitProducer,
		audit: func(_ *Principal, r *wire.InitProducer) (string, bool) {
			return "producer " + r.Name, false
		},
		serveAs: func(p *Principal, ctx context.Context, r *wire.InitProducer) (*wire.InitProducerOK, error) {
			return pointerTo(p.initProducer(ctx, r.Name))
		},
	},
	row[*wire.ListProducers, *wire.Producers]{
		allow: observers,
		serve: func(b *Backend, _ context.Context, r *wire.ListProducers) (*wire.Producers, error) {
			return new(b.cfg.Meta.Producers(r.After)), nil
		},
	},
	row[*wire.DeleteProducer, *wire.DeleteProducerOK]{
		confirm: always[*wire.DeleteProducer],
		allow:   administrators,
		audit: func(_ *Principal, r *wire.DeleteProducer) (string, bool) {
			return "producer " + r.Name, true
		},
		serve: func(b *Backend, ctx context.Context, r *wire.DeleteProducer) (*wire.DeleteProducerOK, error) {
			return &wire.DeleteProducerOK{}, b.cfg.Meta.DeleteProducer(ctx, r.Name)
		},
	},

	// Subscriptions and work queues.

	row[*wire.SubscriptionsRequest, *wire.Subscriptions]{
		check: func(p *Principal, r *wire.SubscriptionsRequest) error { return p.checkVisible(r, r.Topic) },
		serveAs: func(p *Principal, ctx context.Context, r *wire.SubscriptionsRequest) (*wire.Subscriptions, error) {
			p.b.awaitTopicCommits(ctx, r.Topic)
			return p.listSubscriptions(r)
		},
	},
	row[*wire.AlterSubscription, *wire.AlteredSubscription]{
		check: func(p *Principal, r *wire.AlterSubscription) error {
			return p.checkCursorChange(r)
		},
		audit: func(p *Principal, r *wire.AlterSubscription) (string, bool) {
			return p.describeTopicID(r.Topic, r.Subscription) + describeCursors(r.Cursors), !r.DryRun
		},
		partialFailure: queue.FailedCursors,
		serveAs:        (*Principal).alterSubscription,
		serve:          (*Backend).alterSubscription,
	},
	row[*wire.SubscriptionPolicy, *wire.SubscriptionPolicyOK]{
		confirm: func(r *wire.SubscriptionPolicy) bool { return r.Set != nil || r.SetsFilter },
		check:   (*Principal).checkPolicyRequest,
		audit: func(p *Principal, r *wire.SubscriptionPolicy) (string, bool) {
			if r.SetsFilter { // keys are user data, so the filter is not recorded
				return p.describeTopicID(r.Topic, r.Subscription) + ": key filter", true
			}
			return p.describeTopicID(r.Topic, r.Subscription) + describePolicy(r.Set), r.Set != nil
		},
		serveAs: (*Principal).subscriptionPolicy,
	},
	row[*wire.WakeKeys, *wire.WakeKeysOK]{
		check: func(p *Principal, r *wire.WakeKeys) error {
			return p.checkSubscriptionChange(kafkaaccess.Read, r.Topic, r.Subscription, access.Unclaimed)
		},
		audit: func(p *Principal, r *wire.WakeKeys) (string, bool) {
			// Keys are user data, so only their number is recorded.
			return fmt.Sprintf("%s, %d keys", p.describeTopicID(r.Topic, r.Subscription), len(r.Keys)), true
		},
		serve: func(b *Backend, ctx context.Context, r *wire.WakeKeys) (*wire.WakeKeysOK, error) {
			if err := b.cfg.WakeTopic(r.Topic); err != nil {
				return nil, err
			}
			return b.queues.Wake(ctx, r)
		},
	},
	row[*wire.ListParked, *wire.ParkedKeys]{
		check: func(p *Principal, r *wire.ListParked) error {
			return p.checkSubscription(r.Topic, r.Subscription)
		},
		audit: func(p *Principal, r *wire.ListParked) (string, bool) {
			return p.describeTopicID(r.Topic, r.Subscription), false
		},
		serve: func(b *Backend, _ context.Context, r *wire.ListParked) (*wire.ParkedKeys, error) {
			return b.listParked(r)
		},
	},
	row[*wire.ManageMessages, *wire.MessageStatuses]{
		allow: anybody, // the handler checks the rights
		audit: func(p *Principal, r *wire.ManageMessages) (string, bool) {
			return p.describeTopicID(r.Topic, r.Subscription) + describeMessages(r), r.Action.Changes()
		},
		partialFailure: forbiddenMessages,
		serveAs:        (*Principal).manageMessages,
	},
	row[*wire.ExportQueue, *wire.QueueSnapshot]{
		check: func(p *Principal, r *wire.ExportQueue) error {
			return p.checkSubscription(r.Topic, r.Subscription)
		},
		audit: func(p *Principal, r *wire.ExportQueue) (string, bool) {
			return p.describeTopicID(r.Topic, r.Subscription), false
		},
		serve: func(b *Backend, ctx context.Context, r *wire.ExportQueue) (*wire.QueueSnapshot, error) {
			b.awaitCommits(ctx, r.Topic, r.Partition)
			return b.exportQueue(r)
		},
	},
	row[*wire.ImportQueue, *wire.ImportQueueOK]{
		check: (*Principal).checkImportQueue,
		audit: func(p *Principal, r *wire.ImportQueue) (string, bool) {
			return p.describeTopicID(r.Topic, r.Subscription) + describePolicy(&r.Policy), true
		},
		serveAs: (*Principal).importQueue,
	},
	importLogRow,
	row[*wire.Responders, *wire.RespondersOK]{
		check: func(p *Principal, r *wire.Responders) error { return p.checkVisible(r, r.Topic) },
		serve: func(b *Backend, _ context.Context, r *wire.Responders) (*wire.RespondersOK, error) {
			first, err := b.cfg.Find(protocol.TopicPartition{Topic: r.Topic})
			if err != nil {
				return nil, err
			}
			return b.responders.Answer(r.Topic, first)
		},
	},

	// Kafka's consumer groups.

	row[*wire.ListGroupOffsets, *wire.GroupOffsets]{
		check: func(p *Principal, r *wire.ListGroupOffsets) error {
			if r.Topic == 0 { // the handler omits what the client may not see
				return nil
			}
			return p.checkVisible(r, r.Topic)
		},
		serveAs: func(p *Principal, _ context.Context, r *wire.ListGroupOffsets) (*wire.GroupOffsets, error) {
			return p.b.listGroupOffsets(r, p.TopicFilter())
		},
	},
	row[*wire.ImportGroupOffsets, *wire.ImportGroupOffsetsOK]{
		check: func(p *Principal, r *wire.ImportGroupOffsets) error {
			return p.checkSubscription(r.Topic, r.Group) // the coordinator checks more
		},
		audit: func(p *Principal, r *wire.ImportGroupOffsets) (string, bool) {
			topic := p.describeTopicID(r.Topic, "")
			target := fmt.Sprintf("%s, %s, %d offsets", topic, describeGroup(r.Group), len(r.Offsets))
			if r.Replace {
				target += " replaced"
			}
			return target, true
		},
		serveAs: (*Principal).importGroupOffsets,
	},
	row[*wire.MeasureLag, *wire.MeasuredLags]{
		check: func(p *Principal, r *wire.MeasureLag) error { return p.checkVisible(r, r.Topic) },
		serve: func(b *Backend, _ context.Context, r *wire.MeasureLag) (*wire.MeasuredLags, error) {
			return b.measureLag(r)
		},
	},

	// Brokers and replicas.

	row[*wire.ClusterStatusRequest, *wire.ClusterStatus]{
		allow: observers,
		serve: func(b *Backend, _ context.Context, _ *wire.ClusterStatusRequest) (*wire.ClusterStatus, error) {
			return new(b.cfg.Operations.Status()), nil
		},
	},
	row[*wire.ClusterPlanRequest, *wire.ClusterPlan]{
		allow: observers,
		serve: func(b *Backend, _ context.Context, _ *wire.ClusterPlanRequest) (*wire.ClusterPlan, error) {
			return new(b.cfg.Operations.Plan()), nil
		},
	},
	row[*wire.ListMoves, *wire.Moves]{
		allow: observers,
		serve: func(b *Backend, _ context.Context, _ *wire.ListMoves) (*wire.Moves, error) {
			return &wire.Moves{Moves: b.cfg.Meta.Moves()}, nil
		},
	},
	row[*wire.SetBrokerState, *wire.SetBrokerStateOK]{
		confirm: always[*wire.SetBrokerState],
		allow:   administrators,
		audit: func(_ *Principal, r *wire.SetBrokerState) (string, bool) {
			return fmt.Sprintf("broker %d to %s", r.Broker, r.State), true
		},
		serve: func(b *Backend, ctx context.Context, r *wire.SetBrokerState) (*wire.SetBrokerStateOK, error) {
			return &wire.SetBrokerStateOK{}, b.cfg.Meta.SetBrokerState(ctx, *r)
		},
	},
	row[*wire.RaiseLevel, *wire.RaiseLevelOK]{
		confirm: always[*wire.RaiseLevel],
		allow:   administrators,
		audit: func(_ *Principal, r *wire.RaiseLevel) (string, bool) {
			return fmt.Sprintf("level %d", r.Level), true
		},
		serve: func(b *Backend, ctx context.Context, r *wire.RaiseLevel) (*wire.RaiseLevelOK, error) {
			level, err := b.cfg.Operations.RaiseLevel(ctx, r.Level)
			return &wire.RaiseLevelOK{Level: level}, err
		},
	},
	row[*wire.ResumeRetention, *wire.ResumeRetentionOK]{
		confirm: always[*wire.ResumeRetention],
		allow:   administrators,
		audit:   func(*Principal, *wire.ResumeRetention) (string, bool) { return "the cluster", true },
		serve: func(b *Backend, ctx context.Context, _ *wire.ResumeRetention) (*wire.ResumeRetentionOK, error) {
			return &wire.ResumeRetentionOK{}, b.cfg.Operations.ResumeRetention(ctx)
		},
	},
	row[*wire.VerifyReplicas, *wire.ReplicaReports]{
		allow: administrators,
		audit: func(_ *Principal, r *wire.VerifyReplicas) (string, bool) {
			return describeTopic(cmp.Or(r.Topic, "*"), ""), true
		},
		serve: func(b *Backend, ctx context.Context, r *wire.VerifyReplicas) (*wire.ReplicaReports, error) {
			return b.cfg.Operations.VerifyReplicas(ctx, r.Topic)
		},
	},
	row[*wire.KeepReplica, *wire.KeepReplicaOK]{
		allow: administrators,
		audit: func(p *Principal, r *wire.KeepReplica) (string, bool) {
			if r.Topic == 0 {
				return fmt.Sprintf("metadata: keep broker %d", r.Broker), true
			}
			topic := p.describeTopicID(r.Topic, "")
			return fmt.Sprintf("%s, partition %d: keep broker %d", topic, r.Partition, r.Broker), true
		},
		serve: func(b *Backend, ctx context.Context, r *wire.KeepReplica) (*wire.KeepReplicaOK, error) {
			tp := protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}
			return &wire.KeepReplicaOK{}, b.cfg.Operations.KeepReplica(ctx, tp, r.Broker)
		},
	},
	row[*wire.RecoverCluster, *wire.RecoverClusterOK]{
		allow: administrators,
		audit: func(_ *Principal, r *wire.RecoverCluster) (string, bool) {
			return fmt.Sprintf("lost brokers %v", r.Lost), !r.DryRun
		},
		serve: func(b *Backend, ctx context.Context, r *wire.RecoverCluster) (*wire.RecoverClusterOK, error) {
			return b.cfg.Operations.RecoverCluster(ctx, r)
		},
	},

	// Statistics.

	row[*wire.ListQuarters, *wire.Quarters]{
		allow: observers,
		serve: func(b *Backend, _ context.Context, _ *wire.ListQuarters) (*wire.Quarters, error) {
			return &wire.Quarters{Quarters: b.cfg.Operations.Quarters()}, nil
		},
	},
	row[*wire.ListTopicStats, *wire.TopicStatsList]{
		allow: anybody, // the handler omits what the client may not see
		serveAs: func(p *Principal, _ context.Context, r *wire.ListTopicStats) (*wire.TopicStatsList, error) {
			return p.b.cfg.Operations.TopicStats(r, p.TopicFilter()), nil
		},
	},
	row[*wire.ReadHistory, *wire.History]{
		check: func(p *Principal, r *wire.ReadHistory) error {
			if r.Topic == 0 {
				return p.checkCluster(protocol.RoleObserve)
			}
			return p.checkVisible(r, r.Topic)
		},
		serve: func(b *Backend, _ context.Context, r *wire.ReadHistory) (*wire.History, error) {
			return b.cfg.Operations.History(r), nil
		},
	},

	// Identities and clients.

	row[*wire.Access, *wire.AccessList]{
		allow: anybody, // the handler omits what the client may not see
		serveAs: func(p *Principal, _ context.Context, r *wire.Access) (*wire.AccessList, error) {
			return p.listIdentities(r), nil
		},
	},
	row[*wire.ChangeAccess, *wire.AccessChanged]{
		confirm: always[*wire.ChangeAccess],
		allow:   anybody, // the handler checks the rights
		audit: func(_ *Principal, r *wire.ChangeAccess) (string, bool) {
			return describeChange(r), !r.DryRun
		},
		serveAs: (*Principal).changeAccess,
	},
	row[*wire.ExplainAccess, *wire.AccessExplained]{
		allow: anybody, // the handler checks the rights
		audit: func(_ *Principal, r *wire.ExplainAccess) (string, bool) {
			return "identity " + r.Identity, false
		},
		serveAs: func(p *Principal, _ context.Context, r *wire.ExplainAccess) (*wire.AccessExplained, error) {
			return p.explainAccess(r)
		},
	},
	row[*wire.ReadPermissions, *wire.Permissions]{
		allow: anybody, // the answer concerns only the client
		serveAs: func(p *Principal, _ context.Context, r *wire.ReadPermissions) (*wire.Permissions, error) {
			return p.permissions(r), nil
		},
	},
	row[*wire.ReadUsage, *wire.Usage]{
		allow: anybody, // the handler checks the rights
		serveAs: func(p *Principal, _ context.Context, r *wire.ReadUsage) (*wire.Usage, error) {
			return p.readUsage(r.Account)
		},
	},
	row[*wire.ListClients, *wire.Clients]{
		allow: observers,
		serve: func(b *Backend, _ context.Context, r *wire.ListClients) (*wire.Clients, error) {
			return b.listClients(r), nil
		},
	},
	row[*wire.CloseClient, *wire.CloseClientOK]{
		allow: administrators,
		audit: func(_ *Principal, r *wire.CloseClient) (string, bool) {
			return fmt.Sprintf("connection from %.64q", r.Address), true
		},
		serve: func(b *Backend, _ context.Context, r *wire.CloseClient) (*wire.CloseClientOK, error) {
			return b.closeClient(r)
		},
	},

	// Transactions.

	row[*wire.CommitTransaction, *wire.TransactionOutcome]{
		allow:   anybody, // the handler checks the rights
		serveAs: (*Principal).commitTransaction,
		serve: func(b *Backend, ctx context.Context, r *wire.CommitTransaction) (*wire.TransactionOutcome, error) {
			outcome, err := b.transactions.Commit(ctx, transaction.Caller{Account: r.Owner, Client: r.Client}, r)
			outcome.Coordinator = b.cfg.Self
			return &outcome, err
		},
	},
	row[*wire.ListTransactions, *wire.Transactions]{
		allow:     anybody, // the handler omits what the client may not see
		brokersIf: func(r *wire.ListTransactions) bool { return r.Partition != nil },
		serveAs: func(p *Principal, ctx context.Context, _ *wire.ListTransactions) (*wire.Transactions, error) {
			return p.listTransactions(ctx), nil
		},
		serve: (*Backend).listCoordinatedTransactions,
	},
	row[*wire.AbortTransaction, *wire.TransactionOK]{
		allow: administrators,
		audit: func(p *Principal, r *wire.AbortTransaction) (string, bool) {
			// Only the broker that the operator has asked records the change.
			return describeTransaction(r.ID), !p.IsBroker()
		},
		serveAs: func(p *Principal, ctx context.Context, r *wire.AbortTransaction) (*wire.TransactionOK, error) {
			_, err := p.b.askCoordinator(ctx, transaction.PartitionOf(r.ID), &wire.Request{AbortTransaction: r})
			return &wire.TransactionOK{}, err
		},
		serve: func(b *Backend, ctx context.Context, r *wire.AbortTransaction) (*wire.TransactionOK, error) {
			return &wire.TransactionOK{}, b.transactions.Abort(ctx, r.ID)
		},
	},
	row[*wire.JoinTransaction, *wire.JoinTransactionOK]{
		allow: brokers,
		serve: func(b *Backend, ctx context.Context, r *wire.JoinTransaction) (*wire.JoinTransactionOK, error) {
			return pointerTo(b.transactions.Join(ctx, transaction.Caller{Account: r.Account}, r))
		},
	},
	row[*wire.CheckTransaction, *wire.CheckTransactionOK]{
		allow: brokers,
		serve: func(b *Backend, ctx context.Context, r *wire.CheckTransaction) (*wire.CheckTransactionOK, error) {
			return pointerTo(b.transactions.Check(ctx, r.Producer, r.Number))
		},
	},
	row[*wire.ApplyTransaction, *wire.TransactionOK]{
		allow: brokers,
		serve: func(b *Backend, ctx context.Context, r *wire.ApplyTransaction) (*wire.TransactionOK, error) {
			return &wire.TransactionOK{}, b.applyTransaction(ctx, r)
		},
	},

	// MQTT sessions.

	row[*wire.ListSessions, *wire.Sessions]{
		allow:     observers,
		brokersIf: func(r *wire.ListSessions) bool { return r.Partition != nil },
		serve: func(b *Backend, ctx context.Context, r *wire.ListSessions) (*wire.Sessions, error) {
			return b.sessions.List(ctx, *r)
		},
	},
	row[*wire.DescribeSession, *wire.SessionDetails]{
		allow: observers,
		audit: func(_ *Principal, r *wire.DescribeSession) (string, bool) {
			return describeSession(r.ID), false
		},
		serve: func(b *Backend, ctx context.Context, r *wire.DescribeSession) (*wire.SessionDetails, error) {
			return b.sessions.Describe(ctx, r.ID)
		},
	},
	row[*wire.DeleteSession, *wire.DeleteSessionOK]{
		allow: administrators,
		audit: func(p *Principal, r *wire.DeleteSession) (string, bool) {
			// Only the broker that the operator has asked records the change.
			return fmt.Sprintf("%s, DiscardWill=%t", describeSession(r.ID), r.DiscardWill), !p.IsBroker()
		},
		serveAs: func(p *Principal, ctx context.Context, r *wire.DeleteSession) (*wire.DeleteSessionOK, error) {
			return &wire.DeleteSessionOK{}, p.b.sessions.Delete(ctx, r)
		},
		serve: func(b *Backend, ctx context.Context, r *wire.DeleteSession) (*wire.DeleteSessionOK, error) {
			return &wire.DeleteSessionOK{}, b.sessions.ServeDelete(ctx, r)
		},
	},
	row[*wire.ReadSession, *wire.SessionRecords]{
		allow: brokers,
		serve: func(b *Backend, ctx context.Context, r *wire.ReadSession) (*wire.SessionRecords, error) {
			return b.sessions.ServeReadSession(ctx, r)
		},
	},
	row[*wire.UpdateSessions, *wire.SessionsUpdated]{
		allow: brokers,
		serve: func(b *Backend, ctx context.Context, r *wire.UpdateSessions) (*wire.SessionsUpdated, error) {
			return b.sessions.Coordinator.Update(ctx, r)
		},
	},
	row[*wire.UpdateSessionGroup, *wire.SessionGroupUpdated]{
		allow: brokers,
		serve: func(b *Backend, ctx context.Context, r *wire.UpdateSessionGroup) (*wire.SessionGroupUpdated, error) {
			return b.sessions.ServeGroup(ctx, r)
		},
	},
	row[*wire.EvictSession, *wire.EvictSessionOK]{
		allow: brokers,
		serve: func(b *Backend, ctx context.Context, r *wire.EvictSession) (*wire.EvictSessionOK, error) {
			return b.sessions.ServeEvict(ctx, r), nil
		},
	},
	row[*wire.ReadPartition, *wire.PartitionRecords]{
		allow: brokers,
		serve: func(b *Backend, ctx context.Context, r *wire.ReadPartition) (*wire.PartitionRecords, error) {
			if r.MaxBytes == 0 || len(r.Pattern) > 0 { // a new subscription asks for the end, and for retained messages
				b.awaitCommits(ctx, r.Topic, r.Partition)
			}
			return b.sessions.ServeReadPartition(ctx, r)
		},
	},
}
