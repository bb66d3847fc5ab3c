package fsm

// MaxAfter is how many jobs one job can name in its option after. It belongs to Rules.
const MaxAfter = 100
