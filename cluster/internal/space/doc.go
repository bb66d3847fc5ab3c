// Package space keeps a node from filling its disk.
//
// Only a snapshot lets a node delete its log, and a snapshot needs as much free space as the state
// is large. So the node protects that space. What it has beyond it is spare:
//
//	spare = available + unused space in the log's files - (next snapshot + one segment + margin)
//
// Available space includes the reserve file and all snapshots but the newest. As spare space
// shrinks, the node reacts in four steps:
//
//  1. It deletes what raft keeps only for convenience: the older snapshot, and the log before the
//     newest one.
//  2. It takes a snapshot early, if that frees enough to be worth it.
//  3. With no spare space it reports a shortage. The leader refuses new jobs when it has a shortage
//     itself or needs a voter that has one. The margin is left for draining the backlog.
//  4. When the next append might not fit, it rejects the append before the log store sees it. Raft
//     retries, so the node continues as soon as there is space.
//
// Snapshots and payload files always leave the log the space for its next appends. Automatic
// backups give way before the first step (backups.go).
package space
