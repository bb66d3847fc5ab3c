package rpc

import "google.golang.org/protobuf/proto"

const (
	// maxPageBytes of a page of a list. gRPC clients refuse an answer of more than 4 MiB.
	maxPageBytes = 1<<20 - 64<<10
	// fieldNameBytes of an item in JSON, roughly.
	fieldNameBytes = 400
)

// fitting counts the first items that fit into a page by their sizes; the first one always does.
func fitting[T proto.Message](items []T, size func(T) int) int {
	bytes := 0
	for i, item := range items {
		if bytes += size(item); bytes > maxPageBytes && i > 0 {
			return i
		}
	}
	return len(items)
}

// sizeInJSON is roughly that of an item with the names of its fields.
func sizeInJSON[T proto.Message](item T) int { return proto.Size(item) + fieldNameBytes }
