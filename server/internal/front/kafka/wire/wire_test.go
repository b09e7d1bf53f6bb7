package wire

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// fill gives each string, byte slice and array of a value a content.
func fill(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.String:
		v.SetString("text")
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 3, 3))
		for i := range 3 {
			fill(v.Index(i))
		}
	case reflect.Struct:
		if d, ok := v.Addr().Interface().(interface{ Default() }); ok {
			d.Default()
		}
		if tags, ok := v.Addr().Interface().(*kmsg.Tags); ok {
			tags.Set(99, []byte("tag"))
			return
		}
		for i := range v.NumField() {
			fill(v.Field(i))
		}
	}
}

// samples returns a frame for each offered version of each request.
func samples() (all [][]byte) {
	for key, l := range layouts {
		for version := l.min; version <= l.max; version++ {
			r := key.Request()
			fill(reflect.ValueOf(r).Elem())
			if r.SetVersion(version); key == kmsg.Fetch {
				r.(*kmsg.FetchRequest).ReplicaState.Default() // see replicaState
				r.(*kmsg.FetchRequest).ReplicaState.UnknownTags = kmsg.Tags{}
			}
			all = append(all, kmsg.NewRequestFormatter(kmsg.FormatterClientID("id")).AppendRequest(nil, r, 7)[4:])
		}
	}
	return all
}

func TestLayoutsAgreeWithKmsg(t *testing.T) {
	for _, frame := range samples() {
		r, err := Decode(append(slices.Clone(frame), 0, 0, 0)) // as librdkafka sends
		if err != nil || r.Correlation != 7 || string(r.ClientID) != "id" || !bytes.HasSuffix(frame, r.Body.AppendTo(nil)) {
			t.Errorf("%s, version %d: %v", r.Key.Name(), r.Version, err)
		}
		for n := range frame {
			if r, err := Decode(frame[:n]); err != ErrMalformed {
				t.Fatalf("%s, version %d, with %d of %d bytes: %v", r.Key.Name(), r.Version, n, len(frame), err)
			}
		}
	}
}

func TestDecodeRefusesCountsThatKmsgWouldTrust(t *testing.T) {
	header := func(key kmsg.Key, version byte, body ...byte) []byte {
		return append([]byte{0, byte(key), 0, version, 0, 0, 0, 1, 0xff, 0xff}, body...)
	}
	for name, row := range map[string]struct {
		frame []byte
		want  error
	}{
		"endless tags":   {header(kmsg.ApiVersions, 3, 0, 1, 1, 0xff, 0xff, 0xff, 0xff, 0x0f), ErrMalformed},
		"many elements":  {append(header(kmsg.DeleteGroups, 0, 0, 0x10, 0, 0), make([]byte, 2<<20)...), ErrTooMany},
		"a long string":  {append(header(kmsg.ApiVersions, 3, 0, 0xff, 0xff, 0x03), make([]byte, 1<<20)...), ErrMalformed},
		"a late version": {header(kmsg.Fetch, 14), ErrVersion},
		"markers":        {header(kmsg.WriteTxnMarkers, 0), ErrVersion},
	} {
		if _, err := Decode(row.frame); err != row.want {
			t.Errorf("%s: got %v, want %v", name, err, row.want)
		}
	}
}

// FuzzDecode checks that the memory for a request stays in proportion to what the walk has counted.
func FuzzDecode(f *testing.F) {
	for _, frame := range samples() {
		f.Add(frame)
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		r, err := Decode(frame)
		if err != nil {
			return
		}
		if n := elements(reflect.ValueOf(r.Body).Elem()); n > r.Elements {
			t.Errorf("%s has %d elements, and %d were counted", r.Key.Name(), n, r.Elements)
		}
	})
}

func elements(v reflect.Value) (n int) {
	switch {
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			n += elements(v.Field(i))
		}
	case v.Kind() == reflect.Slice && v.Type().Elem().Size() > 1:
		for i := range v.Len() {
			n += 1 + elements(v.Index(i))
		}
	}
	return n
}

func TestALongNameCountsForEachOfItsPartitions(t *testing.T) {
	for bytes, want := range map[int]error{249: nil, 30_000: ErrTooMany} {
		r := &kmsg.OffsetFetchRequest{
			Version: 7,
			Topics:  []kmsg.OffsetFetchRequestTopic{{Topic: string(make([]byte, bytes)), Partitions: make([]int32, 90_000)}},
		}
		if _, err := Decode(kmsg.NewRequestFormatter().AppendRequest(nil, r, 1)[4:]); err != want {
			t.Errorf("a name of %d bytes: %v", bytes, err)
		}
	}
}
