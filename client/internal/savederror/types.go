package savederror

import (
	"reflect"
	"sync"
	"unsafe"
)

func typeName(t reflect.Type) string {
	switch {
	case t.Name() != "":
		return t.PkgPath() + "." + t.Name()
	case t.Kind() == reflect.Pointer:
		return "*" + typeName(t.Elem())
	}
	return t.String()
}

// errorTypes has the binary's error types by name. A copy needs its type to run the type's own Is
// method and to match an interface, and neither call names that type.
var errorTypes = sync.OnceValue(func() map[string]reflect.Type {
	types := map[string]reflect.Type{}
	sections, offsets := typelinks()
	for i, section := range sections {
		for _, offset := range offsets[i] {
			t := toType(unsafe.Add(section, offset))
			if t.Kind() != reflect.Pointer || !t.Implements(errorType) {
				continue
			}
			types[typeName(t)] = t
			if t.Elem().Implements(errorType) {
				types[typeName(t.Elem())] = t.Elem()
			}
		}
	}
	return types
})

// The runtime keeps these two functions stable for other packages; see go.dev/issue/67401.

//go:linkname typelinks reflect.typelinks
func typelinks() (sections []unsafe.Pointer, offsets [][]int32)

//go:linkname toType reflect.toType
func toType(unsafe.Pointer) reflect.Type
