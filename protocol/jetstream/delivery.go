package jetstream

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Delivery is what the reply subject of a delivered record says. Clients acknowledge the record by a publish to it:
//
//	$JS.ACK.<stream>.<consumer>.<attempt>.<sequence>.<consumer sequence>.<time>.<pending>
//
// The consumer sequence has the generation in the bits from 40 on, and a count below them. The time is in nanoseconds.
// Records have milliseconds, so the last six digits are free for Run.
type Delivery struct {
	Stream     string // see AppendStream
	Group      string
	Attempt    int // from 1 on
	Partition  partition.ID
	Offset     record.Offset
	Generation int64
	Count      uint64 // of the group's deliveries
	Time       int64  // of the record, in milliseconds
	Run        int64  // below RunMax: identifies the run of the server that has delivered the record
	Pending    int64  // later records in the partition
}

const (
	ackPrefix      = "$JS.ACK."
	ackTokens      = 7 // behind the prefix
	generationBits = 40
	generationMax  = 1<<13 - 1 // the sequence stays below 2^53
)

// RunMax limits Delivery.Run.
const RunMax = int64(time.Millisecond)

// IsAck reports whether a publish to subject acknowledges a record.
func IsAck(subject []byte) bool {
	return len(subject) > len(ackPrefix) && string(subject[:len(ackPrefix)]) == ackPrefix
}

// IsCutOff reports whether subject is the beginning of a reply subject. Those of JetStream have at least as many tokens
// as ours, and no colon.
func IsCutOff(subject []byte) bool {
	if _, ok := ParseDelivery(subject); ok || !IsAck(subject) {
		return false
	}
	return bytes.Count(subject, []byte{'.'}) < bytes.Count([]byte(ackPrefix), []byte{'.'})+ackTokens-1 || bytes.IndexByte(subject, ':') >= 0
}

// AppendSubject appends the reply subject.
func (d *Delivery) AppendSubject(dst []byte) []byte {
	dst = AppendStream(append(dst, ackPrefix...), d.Stream)
	dst = appendToken(append(dst, '.'), d.Group)
	dst = strconv.AppendInt(append(dst, '.'), int64(d.Attempt), 10)
	dst = strconv.AppendUint(append(dst, '.'), Sequence(d.Partition, d.Offset), 10)
	dst = strconv.AppendUint(append(dst, '.'), ConsumerSequence(d.Generation, d.Count), 10)
	ms := d.Time
	if ms < 0 || ms >= math.MaxInt64/RunMax { // the record has no time, or one that is out of range
		ms = 0
	}
	dst = strconv.AppendInt(append(dst, '.'), ms*RunMax+d.Run, 10)
	return strconv.AppendInt(append(dst, '.'), d.Pending, 10)
}

// SubjectWriter writes the reply subjects of deliveries, most of which follow each other. Such a subject differs from
// the last one in a few digits. The zero value is ready for use.
type SubjectWriter struct {
	last Delivery
	text []byte // reply subject of last
	// The numbers of the record and of the delivery end here in text, and the one of later records begins.
	sequence, count, pending int
}

// Subject returns the reply subject of d. It is valid until the next call.
func (w *SubjectWriter) Subject(d *Delivery) []byte {
	next := w.last
	next.Offset++
	next.Count++
	next.Pending = d.Pending
	w.last = *d
	if next == *d && increment(w.text[:w.sequence]) && increment(w.text[:w.count]) {
		w.text = strconv.AppendInt(w.text[:w.pending], d.Pending, 10)
		return w.text
	}
	w.text = d.AppendSubject(w.text[:0])
	w.pending = bytes.LastIndexByte(w.text, '.') + 1
	w.count = bytes.LastIndexByte(w.text[:w.pending-1], '.')
	w.sequence = bytes.LastIndexByte(w.text[:w.count], '.')
	return w.text
}

// increment adds 1 to the number at the end of text. It returns false if the number needs another digit.
func increment(text []byte) bool {
	for i := len(text) - 1; i >= 0 && text[i] != '.'; i-- {
		if text[i] != '9' {
			text[i]++
			return true
		}
		text[i] = '0'
	}
	return false
}

// appendToken appends the name of a group as one token: dots and wildcards are written as % and two hex digits.
func appendToken(dst []byte, name string) []byte {
	const digits = "0123456789ABCDEF"
	for i := range len(name) {
		switch c := name[i]; c {
		case '.', '*', '>', '%':
			dst = append(dst, '%', digits[c>>4], digits[c&15])
		default:
			dst = append(dst, c)
		}
	}
	return dst
}

func parseToken(token []byte) (string, bool) {
	if bytes.IndexByte(token, '%') < 0 {
		return string(token), true
	}
	name := make([]byte, 0, len(token))
	for i := 0; i < len(token); i++ {
		if token[i] != '%' {
			name = append(name, token[i])
			continue
		}
		if i+2 >= len(token) {
			return "", false
		}
		c, err := strconv.ParseUint(string(token[i+1:i+3]), 16, 8)
		if err != nil {
			return "", false
		}
		name = append(name, byte(c))
		i += 2
	}
	return string(name), true
}

// ParseDelivery parses the reply subject of a delivered record. It returns false if the subject is none.
func ParseDelivery(subject []byte) (d Delivery, ok bool) {
	names := DeliveryNames(subject)
	if names == nil {
		return d, false
	}
	stream, name, _ := bytes.Cut(names[len(ackPrefix):len(names)-1], []byte{'.'})
	d.Stream = string(stream)
	if d.Group, ok = parseToken(name); !ok {
		return d, false
	}
	return d, d.ParseNumbers(subject[len(names):])
}

// DeliveryNames returns the start of a reply subject that names the stream and the group, with the dot behind them. It
// returns nil if there is none.
func DeliveryNames(subject []byte) []byte {
	if !IsAck(subject) {
		return nil
	}
	end := len(ackPrefix)
	for range 2 {
		n := bytes.IndexByte(subject[end:], '.')
		if n <= 0 {
			return nil
		}
		end += n + 1
	}
	return subject[:end]
}

// ParseNumbers sets the fields of d that follow DeliveryNames in a reply subject. It returns false if they are invalid.
func (d *Delivery) ParseNumbers(text []byte) bool {
	const safeDigits = 18 // so many cannot overflow
	var numbers [ackTokens - 2]uint64
	for i := range numbers {
		end, n := 0, uint64(0)
		for ; end < len(text) && text[end] != '.'; end++ {
			digit := uint64(text[end] - '0')
			if digit > 9 || end >= safeDigits && n > (math.MaxInt64-digit)/10 {
				return false
			}
			n = n*10 + digit
		}
		numbers[i] = n
		if more := end < len(text); end == 0 || more != (i < len(numbers)-1) {
			return false
		} else if more {
			text = text[end+1:]
		}
	}
	sequence := numbers[1]
	if numbers[0] == 0 || numbers[0] > 1<<31-1 || sequence&(1<<seqOffsetBits-1) == 0 || sequence>>seqOffsetBits > 1<<31-1 {
		return false
	}
	d.Attempt, d.Partition, d.Offset = int(numbers[0]), partition.ID(sequence>>seqOffsetBits), record.Offset(sequence&(1<<seqOffsetBits-1))-1
	d.Generation, d.Count = int64(numbers[2]>>generationBits), numbers[2]&(1<<generationBits-1)
	d.Time, d.Run, d.Pending = int64(numbers[3])/RunMax, int64(numbers[3])%RunMax, int64(numbers[4])
	return true
}

// ConsumerSequence returns the consumer sequence that a client reads from a reply subject.
func ConsumerSequence(generation int64, count uint64) uint64 {
	return uint64(generation&generationMax)<<generationBits | count&(1<<generationBits-1)
}

// SameGeneration reports whether the subject of d was made in a generation, of which it has only the lower bits.
func (d *Delivery) SameGeneration(generation int64) bool {
	return d.Generation == generation&generationMax
}

// AckKind is what a client reports about a record.
type AckKind uint8

// The kinds of acknowledgements.
const (
	Acked      AckKind = iota // the record is processed
	Refused                   // deliver it again, after a delay
	InProgress                // processing takes longer
	Terminated                // never deliver it again
)

// ParseAck parses the payload of an acknowledgement: +ACK or nothing, -NAK [{"delay":ns}|duration], +WPI, or
// +TERM [reason]. +NXT is +ACK, see CutNext. It returns false for any other payload.
func ParseAck(payload []byte) (kind AckKind, delay time.Duration, reason string, ok bool) {
	if _, next := CutNext(payload); next {
		return Acked, 0, "", true
	}
	if option, isRefused := bytes.CutPrefix(payload, []byte("-NAK")); isRefused {
		delay, err := parseDelay(bytes.TrimSpace(option))
		return Refused, max(delay, 0), "", err == nil
	}
	word, rest, _ := bytes.Cut(payload, []byte{' '})
	switch string(word) {
	case "", "+ACK", "+OK":
		return Acked, 0, "", true
	case "+WPI":
		return InProgress, 0, "", true
	case "+TERM":
		return Terminated, 0, string(bytes.TrimSpace(rest)), true
	}
	return Acked, 0, "", false
}

// parseDelay parses the text after -NAK.
func parseDelay(text []byte) (time.Duration, error) {
	if len(text) == 0 {
		return 0, nil
	}
	if text[0] != '{' {
		return time.ParseDuration(string(text))
	}
	var options struct {
		Delay time.Duration `json:"delay"`
	}
	err := json.Unmarshal(text, &options)
	return options.Delay, err
}

// CutNext returns the request for messages that follows in an acknowledgement +NXT, and false for other payloads.
func CutNext(payload []byte) (request []byte, ok bool) {
	return bytes.CutPrefix(payload, []byte("+NXT"))
}

// RefusalSuffix ends the reply subject of an acknowledgement whose client wants a reply also if it can never apply. That reply
// has the reason as its payload. NATS's libraries would take it for a confirmation.
const RefusalSuffix = "-or-refusal"
