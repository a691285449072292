// Package access decides who a client is and what it may do.
//
// It owns the meaning of identities, credentials, rules and quotas. The metadata keeps them (Record), the backend asks: Gate.Examine once for
// each connection, which may cost a signature, and Gate.Admit then and after each change, which costs a look-up.
//
// Invariants:
//
//	Inv1  a Table and everything reachable from it never changes; a change makes another one.
//	Inv2  while access control is on, what no rule allows is refused. While it is off, everybody who is let in may do everything.
//	Inv3  nobody gives away what they do not have: a change by who manages topics is refused as a whole if any part of it goes beyond these.
//	Inv4  tokens are kept and compared as SHA-256 alone, so that neither the metadata nor the time of an answer tells one.
//	Inv5  in strict mode, what a tenant's identity has created, issued or granted is valid only as far and as long as that identity is.
//
// Names that begin with a dollar sign are those of the cluster itself, and nobody can create them: Operators have a token of
// auth.tokens_file, and Local one that a broker left in its data directory. Both may do everything, so that nobody can lock themselves out.
package access
