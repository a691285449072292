// Package jsonrecord is the JSON form of a record. `trunkline sub` writes it, and `trunkline pub` and the console read it with one parser,
// so that both accept and refuse the same records.
package jsonrecord
