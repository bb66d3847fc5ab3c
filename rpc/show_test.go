package rpc

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

// TestEveryResponseIsShown: package access says of each response what a limited caller sees; of those that only operators and nodes get, nothing.
func TestEveryResponseIsShown(t *testing.T) {
	rights := rights()
	eachMethod(func(name string, method protoreflect.MethodDescriptor) {
		kind, err := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
		if err != nil {
			t.Fatal(err)
		}
		known, seen := access.Shown(kind.New().Interface())
		limited := rights[pathOf(method)].Roles&^access.Operators != 0 || rights[pathOf(method)].Pause
		if !known || seen != limited {
			t.Errorf("%s: %s is known %v and seen %v; limited callers may call it: %v", name, strings.TrimPrefix(string(method.Output().Name()), "fairlane.v1."), known, seen, limited)
		}
	})
}
