// Package journal is the broker's Raft log storage: the logs of all replicas on one disk, in one write-ahead log (WAL)
// for each of Raft's step workers. It implements Dragonboat's raftio.ILogDB.
//
// It owns the files below its directory and what of them is in memory. It never retries a failed write or sync. Of an entry's
// meaning it knows only whether it changes a shard's members.
//
// What one step of a worker has to save, for all its shards, is a round: one write and one fdatasync of bytes that
// were there before, so that the file system has nothing to note in its own journal.
//
//	SaveRaftState --> [ plan | encode in the arena | pwrite | fdatasync | index ] --> returns
//	                      mu is held throughout; index.mu only for memory
//
// Large commands are not in the round. They go to a bulk file of their replica first, which takes a sync of its own, and the round
// says where they are. The state machine keeps that file by a hard link (Locate), so its records are written once.
//
// # Files
//
//	DIR/journal.meta                   workers, journal id; written last at the first start, never changed
//	DIR/wal-W/0000000000000007.wal     files in the order of their ids; only the newest is written
//	DIR/wal-W/spare-0000000000000005   full ones that are not needed, to be used again under a new id
//	DIR/wal-W/new-0000000000000008     one that is being prepared
//	DIR/wal-W/newest-0000000000000007  empty; it names the newest file
//	DIR/wal-W/0000000300000012.bulk    commands of one replica and nothing else; those of each round begin on a block
//
// All numbers are big-endian. A file is a header block and rounds. A round is filled up with zeros to the end of a block of
// 4096 bytes, and the next one begins there: a sector that was acknowledged is never written again. Only behind a round that is not
// synced, as that of a commit index alone, the next one may begin in the same block, on a multiple of 512 (Options.Packs).
//
//	+-----------------------------+   +------------------------------+   +------------------------------+
//	|  0 u64 magic                |   |  0 u32 magic                 |   |  0 u8  type | u8 flags | 0 0 |
//	|  8 u32 version | u32 worker |   |  4 u32 version               |   |  4 u32 length of the body    |
//	| 16     journal id           |   |  8 u64 file id               |   |  8 u64 shard                 |
//	| 32 u64 file id              |   | 16 u64 epoch                 |   | 16 u64 replica               |
//	| 40 u64 epoch                |   | 24 u64 seq                   |   | 24 u64 index                 |
//	| 48 u64 first seq of epoch   |   | 32 u64 durable seq           |   | 32 u32 entries               |
//	| 56 u32 first file of epoch  |   | 40 u64 oldest file           |   | 36 u32 CRC32C of the body    |
//	| 60 u64 size | zeros         |   | 48 u32 payload length        |   +------------------------------+
//	| 76 u32 CRC32C over [0:76)   |   | 52 u32 records | u32 0       |     record header, 40 bytes
//	+-----------------------------+   | 60 u32 CRC32C                |
//	  file header                     +------------------------------+
//	                                  | record headers               |     The CRC covers [0:60) and the record
//	                                  | bodies, in the same order    |     headers, which hold those of the bodies.
//	                                  | zeros to the block's end     |
//	                                  +------------------------------+
//	                                    round
//
// Bodies: a state is term, vote and commit, u64 each; entries are entryHeaderBytes and the command, each (entry.go);
// snapshot and bootstrap are Dragonboat's protobuf; compacted and removed have none. A record with flagBulk has one entry, and in
// place of its command u64 bulk file, u64 offset, u32 length and u32 CRC32C.
//
// # Recovery
//
// An epoch is what was written between one Open and the next; it begins with a file of its own. seq counts rounds over
// all files and epochs of a WAL. Let start(e) be the first seq of epoch e, as all its file headers say.
//
//	Inv1  The log is the rounds start .. last without a hole. An epoch e that e' follows has exactly its rounds with
//	      start(e) <= seq < start(e'), and they are durable: Open made them so before it began e'.
//	Inv2  In the newest epoch, round s is durable if a valid round of it says durable >= s.
//	Inv3  A round counts only with its file's id, the epoch of that file and a fitting CRC. Ids and epochs grow, and
//	      none is given twice: what else is in a recycled file is never taken for a round.
//	Inv4  A file gets its name after its header and its size are durable, and loses it after nothing in it is needed: a
//	      file with a bad header or shorter than it was, or a missing one that the newest round's "oldest" still names,
//	      is damage.
//	Inv14 There is a file whose id is that of the mark, or higher if a release without marks ran since; and the ids of the
//	      newest epoch have no hole. Anything else is damage.
//
// In an old epoch anything missing is damage. In the newest one, rounds are read until one is not valid; say s is the
// first that is missing. If some round behind it, in this file or a later one of the epoch, has durable >= s, then s
// was acknowledged: a *CorruptionError. Else s was never acknowledged, whatever may have reached the disk of it and of
// later ones, and the log ends at s-1. Then the next epoch begins with start = s, and by Inv1 no later recovery ever
// looks at s in the old epoch again: the verdict stands, whatever the new epoch promises about its own round s. If the
// crash comes before the new epoch's first file is durable, nothing has changed and the verdict is found again.
//
// Open reads through the page cache. After a failed sync the cache may hold pages that never reached the disk but that the kernel
// considers clean, so no later sync writes them. Open therefore rewrites, in place, the rounds that no later round promises, and
// syncs them, before it relies on them. These are the last few; all others were synced without an error.
//
// Damage to the newest rounds of a crashed broker cannot be told from a torn write. After an orderly Close only a round
// without acknowledged content is in that position.
//
// # Index
//
//	Inv5  A replica's log is a dense run of extents, each the entries of one record: ext[i].last+1 = ext[i+1].first.
//	      Entries [a..b] void what is known from a on. Relocated [a..b] void nothing: they only replace the place.
//	      In replay a relocated run may come before its neighbours; at the end only the dense run at the top counts,
//	      for live entries are dense and below a hole there are none.
//	Inv6  After a failed write or sync nothing is written any more; every call that would returns the first failure.
//	Inv7  What a snapshot holds is committed: a replica's commit is at least the index of its snapshot, whatever its
//	      newest state record says. Dragonboat panics at a lower one, and makes it possible: what a step commits is
//	      applied, and may be in a snapshot that is saved, before the step's own state is. Beyond that, a round that
//	      mentions a replica carries the newest state that is known.
//	Inv8  live(file) = bytes of the records in it that the index points to. A file goes only as the oldest, when live = 0
//	      and a durable round names a later one as oldest.
//	Inv9  Every state is written before SaveRaftState returns: kill -9 loses none. A commit index that moves alone is not
//	      synced, so a power cut may take it back, unless the log has a membership change that is not known to be
//	      committed: then it is synced.
//	Inv10 Entries that are copied forward share a record with their neighbours, up to joinedBytes, so that the extents of
//	      a log that grows by single entries are few. Where a WAL has many, short ones are copied just for that.
//	Inv11 A round is written after the commands that it refers to are durable, and their file's name. So whether a round
//	      counts is decided by its own bytes, and a command that it misses is damage. A bulk file is written in one epoch only.
//	Inv12 A bulk file loses its name when none of its entries is live, and durable rounds say so.
//	Inv13 An entry below the snapshot that is the last live one of a bulk file is copied forward with its command.
//
// Raft itself finds out again what was committed. But Dragonboat takes a shard's members from its newest snapshot and the
// committed entries behind it. A replica that forgets that a removal was committed waits for the vote of a replica whose data
// are gone; a majority of such replicas never elects a leader.
//
// # Bounds
//
//	a round            the updates of one call, as many as fit into a file; one above that gets a larger file
//	files              total <= 2 x live + 2 x FileBytes, and spares; a reclaiming goroutine copies forward behind it
//	waiting            a writer waits only for the disk: filling a file with zeros gives way to it
//	memory             CacheBytes a WAL, each newest snapshot and bootstrap, 64 bytes for each extent, and 140 more for
//	                   one in a bulk file
//	bulk files         what is live, and less than FileBytes/bulkFiles a replica; one is open for each replica that fills one
//	extents            of short records: joinAbove a WAL, or 5/4 x joinRun a replica if that is more
//	in memory only     what RemoveEntriesTo named, until the replica's next round
//	goroutines         two a WAL: one prepares files, one reclaims them; maxSpilling during a save
//
// # What fails, and what then
//
//	no room for the next file                         it gets firstBytes instead
//	write, sync, no room even for that                final: Inv6; Dragonboat stops the process
//	the same, and the next process reads the bytes    it rewrites and syncs them first
//	crash during a round                              the round is not there; it was not acknowledged
//	crash between bulk file and round                 bytes that no round names; they go with their file
//	damage of a bulk file above a replica's snapshot  ReadRaftState of that replica fails; below it only a leader reads
//	crash during reclaiming                           the old file is there still, or a durable round does not need it
//	damage where Inv1, Inv2, Inv4 or Inv14 see it     Load refuses with a *CorruptionError
//	a replica's log, state and snapshot do not fit    ReadRaftState of that replica fails, the others go on
//	damage of entries, seen when they are read        IterateEntries fails with a *CorruptionError; reclaiming calls Options.OnDamage
package journal
