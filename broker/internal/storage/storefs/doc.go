// Package storefs abstracts the file system for Trunkline's storage packages.
//
// It defines the interfaces [FS] and [File], and implements them on the operating system ([OS], which failpoints
// control in builds with the tag faults). Tests use [Faulty], which makes chosen operations fail, and [Mem], which
// loses data that was not synced, or whose sync failed, in a simulated power cut.
//
// The package never buffers, retries or hides an error. Callers must treat a failed write or sync as final, because the
// kernel may have dropped the dirty pages and may report success next time ("fsyncgate").
//
// A real disk and Mem give the same durability guarantees:
//
//	Inv1  A file's contents and length are durable once its Sync or Datasync has succeeded.
//	Inv2  Names that were created, linked, renamed or removed are durable once SyncDir of their directory has succeeded.
//	Inv3  Any other change may survive a crash fully, partly or not at all, and in any order.
//
// A rename is atomic: after a crash, the new name refers to the old file or the new one, never a mixture.
//
// An FS and its Files are safe for concurrent use, except that only a File's owner may call Write (which moves the
// file's position) and Close.
package storefs
