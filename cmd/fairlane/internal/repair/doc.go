// Package repair replaces a node whose data is corrupt with a new member in the same directory.
//
// A node that has lost part of its log or its vote must not take part in raft again. It asks the
// leader to remove its identity and runs no raft meanwhile, so only the other voters can commit the
// removal. That commit shows that a majority of them holds every acknowledged write. Only then does
// the node move its data into a subdirectory and join under a new identity. No data is deleted.
//
// # Stages
//
// The file "repair" in the data directory records the stage. It is written before the work of the
// stage begins, and that work can be repeated, so a repair resumes after a crash at any point.
//
//	found     A running node found corruption and exited. The next start may not read that part.
//	removing  The leader may have been asked to remove the identity. The data is untouched.
//	moving    The removal is committed. The data is being moved to corrupt-TIME.
//	joining   The directory belongs to a new node, which may join only the recorded cluster.
//
// The file is deleted when the new node is a member. With automatic repair off, the first two stages
// are cancelled if the data opens, which lets an operator fix it by hand. The last two always
// continue, because the old identity is gone.
//
// A directory with this file or with a corrupt-TIME subdirectory never bootstraps a cluster. The
// number of these subdirectories limits the number of repairs.
//
// # Finding the cluster
//
// The log may be unreadable and the flags may name no other node, so every running server keeps the
// addresses of the members in the file "members". They are only hints: every decision rests on what
// the nodes with the same cluster ID report.
package repair
