package trunkline

import (
	"reflect"
	"testing"
)

func TestHeaderReturnsFirstValueOfExactName(t *testing.T) {
	r := QueueRecord{Record: Record{Headers: []Header{
		{"Trace", []byte("first")}, {"trace", []byte("lower")}, {"Trace", []byte("second")}, {"Empty", []byte{}}, {"Null", nil},
	}}}
	for _, row := range []struct {
		name  string
		value []byte
		ok    bool
	}{
		{"Trace", []byte("first"), true},
		{"trace", []byte("lower"), true},
		{"TRACE", nil, false},
		{"Empty", []byte{}, true},
		{"Null", nil, true},
		{"", nil, false},
	} {
		if value, ok := r.Header(row.name); !reflect.DeepEqual(value, row.value) || ok != row.ok {
			t.Errorf("%q: got %#v, %v, want %#v, %v", row.name, value, ok, row.value, row.ok)
		}
	}
}
