package schema

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
)

var (
	errInputSize  = fmt.Errorf("the data exceeds the size limit of %d MiB", InputBytesMax>>20)
	errOutputSize = fmt.Errorf("the converted data exceeds the size limit of %d MiB", OutputBytesMax>>20)
	errMemory     = fmt.Errorf("the conversion exceeds the memory limit of %d MiB", MemoryBytesMax>>20)
	errDepth      = fmt.Errorf("the nesting exceeds the limit of %d levels", DepthMax)
	errTime       = fmt.Errorf("the conversion exceeds the time limit of %v", TimeMax)
	errDigits     = fmt.Errorf("the number exceeds the limit of %d digits", DigitsMax)
	errNameSize   = fmt.Errorf("a name exceeds the limit of %d bytes", NameBytesMax)
	errInternal   = errors.New("the conversion stopped with an internal error")
	errTruncated  = errors.New("the data is truncated or damaged")
	errNotUTF8    = errors.New("the text is not valid UTF-8")
)

// baseBytes covers the job itself and the small temporary values of one field.
const baseBytes = 16 << 10

// A job holds the output of one conversion and enforces its limits. Once err is set, writes do nothing, and step fails.
type job struct {
	reserve     func(bytes int) error // may be nil
	interrupted func() error          // may be nil
	err         error
	out         []byte
	used        int // bytes charged
	reserved    int
	depth       int
	steps       int
	deadline    time.Time
	scratch     [64]byte
	decimals    recordjson.DecimalForms // found while decoding, or imitated while encoding
	doubt       string                  // see Encoded
}

// run turns a panic into an error, because the libraries process what strangers wrote.
func (j *job) run(convert func() error) (err error) {
	defer func() {
		if recover() != nil {
			err = errInternal
		}
		err = cmp.Or(j.err, err)
	}()
	j.restartClock()
	j.used = baseBytes
	return convert()
}

func (j *job) fail(err error) {
	if j.err == nil {
		j.err = err
	}
}

// step is called for each value. It reads the clock only now and then.
func (j *job) step() error {
	j.steps++
	if j.steps%128 == 0 {
		j.checkTime()
	}
	return j.err
}

// stepOver is step for work that is proportional to a size.
func (j *job) stepOver(size int) error {
	if size > 16<<10 {
		j.checkTime()
	}
	return j.step()
}

func (j *job) restartClock() { j.deadline = time.Now().Add(TimeMax) }

func (j *job) checkTime() {
	if time.Until(j.deadline) < 0 {
		j.fail(errTime)
	}
	if j.interrupted != nil {
		j.fail(j.interrupted())
	}
}

// charge reports whether the job may allocate more bytes.
func (j *job) charge(bytes int) bool {
	j.used += bytes
	if j.used > MemoryBytesMax {
		j.fail(errMemory)
	}
	if j.err == nil && j.reserve != nil && j.used > j.reserved {
		j.reserved = min(j.used+j.used/8, MemoryBytesMax)
		remaining := time.Until(j.deadline)
		j.err = j.reserve(j.reserved)
		j.deadline = time.Now().Add(remaining)
	}
	return j.err == nil
}

// release makes charged bytes available for the rest of the job.
func (j *job) release(bytes int) { j.used -= bytes }

// grow reports whether the output has room for more bytes.
func (j *job) grow(bytes int) bool {
	return bytes <= cap(j.out)-len(j.out) && j.err == nil || j.reallocate(len(j.out)+bytes)
}

func (j *job) reallocate(size int) bool {
	if size > OutputBytesMax {
		j.fail(errOutputSize)
	}
	size = min(max(size, 2*cap(j.out)), OutputBytesMax)
	if !j.charge(size) {
		return false
	}
	j.out = append(make([]byte, 0, size), j.out...)
	return true
}

func (j *job) write(data []byte) {
	if j.grow(len(data)) {
		j.out = append(j.out, data...)
	}
}

func (j *job) print(text string) {
	if j.grow(len(text)) {
		j.out = append(j.out, text...)
	}
}

func (j *job) insert(at int, data []byte) {
	if j.grow(len(data)) {
		j.out = slices.Insert(j.out, at, data...)
	}
}

func (j *job) writeVarint(n int64)   { j.write(binary.AppendVarint(j.scratch[:0], n)) }
func (j *job) writeUvarint(n uint64) { j.write(binary.AppendUvarint(j.scratch[:0], n)) }
func (j *job) printInt(n int64)      { j.write(strconv.AppendInt(j.scratch[:0], n, 10)) }

// writeFixed writes the low bytes of n in little-endian order.
func (j *job) writeFixed(n uint64, bytes int) {
	j.write(binary.LittleEndian.AppendUint64(j.scratch[:0], n)[:bytes])
}

func (j *job) enter() {
	j.depth++
	if j.depth > DepthMax {
		j.fail(errDepth)
	}
}

// enterValue enters an object or an array, unless it returns an error.
func (j *job) enterValue(v value, kind byte) error {
	switch {
	case v.kind() == kind:
		j.enter()
		return j.stepOver(len(v))
	case kind == kindArray:
		return expected("an array", v)
	}
	return expected("an object", v)
}

func (j *job) leave() { j.depth-- }

// open begins a JSON object or array.
func (j *job) open(bracket string) {
	j.enter()
	j.print(bracket)
}

func (j *job) close(bracket string) {
	j.leave()
	j.print(bracket)
}

// separate prints a comma, unless an object or an array has just begun.
func (j *job) separate() {
	if j.grow(1) && j.out[len(j.out)-1] != '{' && j.out[len(j.out)-1] != '[' {
		j.out = append(j.out, ',')
	}
}

// printKey begins a member whose name needs no escapes.
func (j *job) printKey(name string) {
	j.separate()
	if j.grow(len(name) + 3) {
		j.out = append(append(append(j.out, '"'), name...), '"', ':')
	}
}

// printName prints a string that needs no escapes.
func (j *job) printName(name string) {
	if j.grow(len(name) + 2) {
		j.out = append(append(append(j.out, '"'), name...), '"')
	}
}

func (j *job) printString(text []byte) error {
	if !utf8.Valid(text) {
		return errNotUTF8
	}
	j.print(`"`)
	start := 0
	for i, c := range text {
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		j.write(text[start:i])
		start = i + 1
		switch c {
		case '"', '\\':
			j.write([]byte{'\\', c})
		case '\n':
			j.print(`\n`)
		case '\t':
			j.print(`\t`)
		default:
			j.write([]byte{'\\', 'u', '0', '0', '0' + c>>4, "0123456789abcdef"[c&15]})
		}
	}
	j.write(text[start:])
	j.print(`"`)
	return nil
}

func (j *job) printBytes(data []byte) {
	if j.grow(base64.StdEncoding.EncodedLen(len(data)) + 2) {
		j.out = append(base64.StdEncoding.AppendEncode(append(j.out, '"'), data), '"')
	}
}

// printFloat prints the IEEE 754 number of 4 or 8 bytes that has the given bits.
func (j *job) printFloat(bits uint64, bytes int) {
	f := math.Float64frombits(bits)
	if bytes == 4 {
		f = float64(math.Float32frombits(uint32(bits)))
	}
	switch size := math.Abs(f); {
	case math.IsNaN(f):
		j.printName("NaN")
	case math.IsInf(f, 1):
		j.printName("Infinity")
	case math.IsInf(f, -1):
		j.printName("-Infinity")
	case f == 0 && math.Signbit(f):
		j.print("-0.0") // many parsers read -0 as the integer 0
	case f != 0 && size < 1e-6 || size >= 1e15 || bytes == 4 && size > 1<<24: // without an exponent, it would look exact
		j.write(strconv.AppendFloat(j.scratch[:0], f, 'e', -1, 8*bytes))
	default:
		j.write(strconv.AppendFloat(j.scratch[:0], f, 'f', -1, 8*bytes))
	}
}

// dropDuplicates keeps only the last member for each key of the open object, as readers of Avro and Protobuf maps do. The
// members begin at start.
func (j *job) dropDuplicates(start, count int) {
	type member struct{ start, colon, end int32 }
	const size = 12
	if count < 2 || j.stepOver(len(j.out)-start) != nil || !j.charge(count*size) {
		return
	}
	defer j.release(count * size)
	members := make([]member, 0, count)
	for at := start; at < len(j.out); {
		key, _ := scan(j.out[at:])
		content, _ := scan(j.out[at+key+1:])
		members = append(members, member{int32(at), int32(at + key), int32(at + key + 1 + content)})
		at += key + content + 2
	}
	compare := func(a, b member) int { return bytes.Compare(j.out[a.start:a.colon], j.out[b.start:b.colon]) }
	slices.SortFunc(members, func(a, b member) int { return cmp.Or(compare(a, b), int(b.start-a.start)) })
	members = slices.CompactFunc(members, func(a, b member) bool { return compare(a, b) == 0 })
	if len(members) == count {
		return
	}
	slices.SortFunc(members, func(a, b member) int { return int(a.start - b.start) })
	all := j.out
	j.out = j.out[:start]
	for _, m := range members {
		j.separate()
		j.write(all[m.start:m.end])
	}
}
