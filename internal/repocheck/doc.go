// Package repocheck has only tests. They check the source tree as a whole: the direction of
// imports, the purity of the state machine, and the links and names in the documentation.
package repocheck
