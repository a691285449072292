// Package subscriptions keeps each subscription's record in the metadata (meta.Subscription) consistent with its cursors on
// the partitions. The record holds the policy and says which partitions were added after the subscription began. Each
// partition has a copy of the policy, so that delivery does not depend on the metadata having a leader.
//
// Each partition's leader maintains these invariants in the background:
//
//  1. Every cursor has a record. The record is written after the first cursor, so a refused consumer leaves nothing
//     behind, and the subscriptions of an upgraded cluster are adopted in the same way. A Kafka share group writes the
//     record first, to mark the subscription as its own, and so does an ordered queue, to prevent added partitions.
//  2. A shared cursor makes the record shared, and supplies the policy if the record has none.
//  3. A shared cursor has the record's policy.
//  4. A partition that was added later has a cursor, which starts at the first record.
//
// To delete or unshare a subscription, each leader changes the record and then its cursors, under the subscription's
// lock. Another leader may restore the record from its own cursors meanwhile, but changes it again along with them, so
// the record disappears with the last cursor. Background work takes the same lock and reads current metadata first, so
// it revives nothing. The client must address every partition, even those without a cursor or added meanwhile.
//
// From meta.LevelRelease05 on, the metadata also has the owner of each subscription. It is stored before the first cursor,
// and counts only as long as the subscription exists.
//
// From that level on, a record also has the key filter of an exclusive subscription. A consumer with a filter writes the
// record first, so that no partition sees the subscription without it. A record that cursors restore has no filter, which
// refuses such consumers and so loses nothing.
//
// A [Registry] is safe for concurrent use.
package subscriptions
