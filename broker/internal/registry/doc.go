// Package registry keeps the record of each subscription in the metadata (meta.Subscription) and the cursors on the partitions in agreement.
// The record says which partitions were added after the subscription began, and holds its policy. Each partition keeps a copy of the
// policy, so that delivery does not depend on the metadata having a leader.
//
// The leader of a partition maintains these invariants in the background, from meta.LevelPolicies on:
//
//  1. A cursor has a record. The record is written after the first cursor, so a refused consumer leaves nothing behind, and the
//     subscriptions of an upgraded cluster are adopted in the same way.
//  2. A shared cursor makes the record shared, and gives it its policy if the record has none.
//  3. A shared cursor has the record's policy.
//  4. A partition that was added later has a cursor, which starts at the first record.
//
// To delete or unshare a subscription, each leader changes the record first and its cursors second, under the subscription's lock.
// Another leader may restore the record from its own cursors in between, but changes it again with those. So the record is gone with the
// last cursor. The background work takes the same lock and reads current metadata before it writes, so it revives nothing.
// The client must address every partition, including those without a cursor and those that are added meanwhile.
//
// A Registry may be used from any goroutine.
package registry
