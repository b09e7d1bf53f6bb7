package manifest

import (
	"errors"
	"reflect"
	"testing"
)

func TestFooterIsFoundFromTheEndOfItsObject(t *testing.T) {
	want := &Footer{Upload: Upload{Object: Object{Name: "x", Base: 30, Next: 40}}, Leader: Leader{"a", 2}}
	want.Last = BatchID{40, 2, 7}
	want.Epochs = []EpochStart{{2, 30}}
	read := func(name string, object []byte) (*Footer, error) {
		from, bytes, err := FooterSpan(int64(len(object)), object[max(len(object)-FooterSizeBytes, 0):])
		if err != nil {
			return nil, err
		}
		return DecodeFooter(name, object[from:from+bytes])
	}
	object := want.Append([]byte("batches"))
	if got, err := read("x", object); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := read("y", object); !errors.Is(err, ErrDamaged) {
		t.Errorf("under another name: %v", err)
	}
	for size := range object {
		if _, err := read("x", object[:size]); !errors.Is(err, ErrDamaged) {
			t.Errorf("cut to %d bytes: %v", size, err)
		}
	}
}
