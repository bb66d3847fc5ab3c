// Package raftstore keeps the log, the vote and the snapshots of a node, refuses data that lost
// something, and works around what hashicorp/raft does wrong.
//
// The log lies in raft-wal or in raft-boltdb. Term and vote are in stable.db, in the format of
// raft-boltdb. What raft
// writes to the log goes through four layers, from top to bottom:
//
//	Log          agrees with the newest snapshot
//	logCache     has the newest entries in memory
//	writeBehind  lets a leader send entries while its disk still writes them
//	failStop     ends the node when its disk fails or hangs
//
// Below them, walLog or boltLog verifies each entry that is read. failOnRead stops the node if one is
// corrupt, unless a snapshot can replace it (heal.go); scrub.go looks for such entries. Below raft-wal,
// segmentFiles lets an append wait for the disk once.
//
// # Opening a data directory
//
// Open verifies first (integrity.go, walscan.go) and repairs afterwards (walrepair.go), so a refused
// start leaves the evidence in place. Verify and OpenOffline run the same checks without the repair.
// A write that it discards is recorded (discarded.go). start.go keeps Raft from repeating its reads.
// The files keep the libraries' formats, and checksums are stored where older versions don't look.
//
// # Known issues of raft-wal v0.4.2 and bbolt
//
//   - raft-wal never completes a rotation that a crash interrupted, and remembers an index frame even
//     if its write was torn. Every append then fails with "segment is sealed" (walrepair.go).
//   - It leaves the remains of a torn write after the log, and doesn't sync what it recovered.
//   - It verifies only the last write, and takes any zeroed frame for the end of the log (walscan.go).
//   - It lists a segment before it creates the file, so it can't notice that the file was lost. It
//     only logs a failed rotation, and Close abandons one in progress (wal.go).
//   - Its file format and file system are internal, and package walformat and segments.go rely on them.
//   - bbolt falls back to its previous transaction if a meta page is corrupt (table.go), and has no
//     checksums for its other pages (bolt.go, boltlog.go, boltwriter.go). Its first write isn't atomic.
//
// # Known issues of hashicorp/raft v1.7.3
//
// Each would hurt, and each has a counter-measure with a test.
//
//   - #248: a node that writes a snapshot while a newer one is installed takes its own for the
//     newest. It could vote for a candidate that lacks committed entries. Its own is refused (agree.go).
//   - #503: a leader whose disk hangs goes on leading. A write of the log that stalls for 5 s
//     ends the process, which may start again (log.go).
//   - #612: pipelined replication can wedge a follower. One append is in flight for each follower
//     (the transport in package cluster).
//   - #661: a vote is written as two records, and a crash between them makes a vote that was never
//     given. Here it is one record (vote.go).
//   - #681: a follower's address is changed while it is read (readdress.go of package transport).
//   - #695: the fast path for heartbeats lets replicas diverge. There is none: heartbeats wait behind
//     appends (the transport).
//   - #696: a transfer of leadership can leave a leader that refuses everything. There is one attempt;
//     a leader that is still stuck 5 s after it ends its process (watchdog.go of package cluster).
//   - #697: a follower whose log contradicts a snapshot installs that snapshot again and again. The
//     log is thrown away (agree.go).
//   - Replication to a follower backs off for up to 10 s, even after it is back (replicate.go of
//     package transport).
//   - An election takes four writes of term and vote in a row, against a fixed timer (deferred.go, and
//     ballot.go of package transport).
//   - A node neither votes nor appends while it replays its log (replay.go of package transport).
//   - A leader writes its own log before it replicates (writebehind.go), and a follower always waits
//     for its timer before an election (early.go of package transport).
//
// # Where the library departs from the Raft paper
//
// Requests between nodes are corrected before they are sent and when they arrive, so one side of an
// older version does no harm (requests.go of package transport).
//
//   - A follower commits up to the end of its log, not up to the last entry that the request compared
//     (figure 2), and applies entries that were never committed. The leader's commit index is lowered.
//   - A node without a vote in its newest configuration never stands for election (thesis, 4.2.2). If
//     a leader is lost while it takes a node's vote, and that node alone has heard of it, nobody can
//     lead. So the node hears of it once the others have committed it.
//   - A voter refuses a candidate that its own configuration doesn't list as a voter (thesis, 4.1), and
//     identifies a vote by the candidate's address. See votes.go of package transport.
//   - A candidate that receives a snapshot in its own term remains a candidate (section 5.2), records
//     the sender as its leader, and refuses all votes if that leader is lost. See votes.go too.
//   - A snapshot that ends with an entry of the log takes the entries behind it away (figure 13,
//     rule 6), though the leader counts them as stored. Such a snapshot is read and not installed.
//   - raft-boltdb keeps a log that does not hold the snapshot's last entry (rule 7), and the log has a
//     gap. It is discarded (agree.go).
//   - A follower looks for the last entry of its snapshot in the log alone (section 7), refuses what
//     follows, and is sent the snapshot again. What the snapshot covers is not compared.
//   - Committed entries never change; a restore is a snapshot that one node has at first. A node whose
//     snapshot contradicts the leader's log ends.
package raftstore
