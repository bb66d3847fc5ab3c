// Package repocheck has only tests. They check the source tree as a whole: the direction of
// imports, the purity and the constants of the state machine, what each package compiles, and the
// links and names in the documentation.
package repocheck
