package schema

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"math/big"
	"strings"
	"time"

	"github.com/twmb/avro"
)

const (
	day            = 24 * time.Hour
	timeLayout     = "15:04:05.999999999"
	localLayout    = time.DateOnly + "T" + timeLayout
	durationFormat = "P%dM%dDT%d.%03dS"
)

// A logicalType gives an Avro type a readable form. The zero value leaves the type as it is.
type logicalType struct {
	name             string
	layout           string // only for dates and times
	unit             time.Duration
	precision, scale int
}

// logicalTypeOf ignores a logical type that is unknown or invalid, as the specification requires.
func logicalTypeOf(node *avro.SchemaNode) logicalType {
	name, _ := node.Props[logicalProperty].(string)
	precision, _ := node.Props["precision"].(int64)
	scale, isWhole := node.Props["scale"].(int64)
	isDecimal := 0 <= scale && max(scale, 1) <= precision && precision <= math.MaxInt32 && (isWhole || node.Props["scale"] == nil)
	l := logicalType{name: name, precision: int(precision), scale: int(scale)}
	switch node.Type + " " + l.name {
	case "int date":
		l.layout = time.DateOnly
	case "int time-millis", "long time-micros":
		l.layout = timeLayout
	case "long timestamp-millis", "long timestamp-micros", "long timestamp-nanos":
		l.layout = time.RFC3339Nano
	case "long local-timestamp-millis", "long local-timestamp-micros", "long local-timestamp-nanos":
		l.layout = localLayout
	case "string uuid", "bytes decimal", "fixed decimal", "fixed uuid", "fixed duration":
		if l.name == "decimal" && !isDecimal || l.name == "duration" && node.Size != 12 ||
			l.name == "uuid" && node.Type == "fixed" && node.Size != 16 {
			return logicalType{}
		}
	default:
		return logicalType{}
	}
	units := map[string]time.Duration{"date": day, "millis": time.Millisecond, "micros": time.Microsecond, "nanos": time.Nanosecond}
	l.unit = units[l.name[strings.LastIndex(l.name, "-")+1:]]
	return l
}

func (l *logicalType) timeOf(n int64) time.Time {
	if l.unit == day {
		return time.Unix(n*int64(day/time.Second), 0).UTC()
	}
	perSecond := int64(time.Second / l.unit)
	return time.Unix(n/perSecond, n%perSecond*int64(l.unit)).UTC()
}

// printTime reports whether the type is a date or a time whose layout can express n.
func (l *logicalType) printTime(j *job, n int64) bool {
	if l.layout == "" || l.layout == timeLayout && (n < 0 || n >= int64(day/l.unit)) {
		return false
	}
	t := l.timeOf(n)
	if year := t.Year(); year < 0 || year > 9999 {
		return false
	}
	j.write(append(t.AppendFormat(append(j.scratch[:0], '"'), l.layout), '"'))
	return true
}

func (l *logicalType) parseTime(v value) (int64, error) {
	text := brief(v.text())
	t, err := time.Parse(l.layout, text)
	if err != nil {
		example := time.Date(2026, 1, 31, 14, 30, 0, 0, time.UTC).Format(l.layout)
		return 0, expected(fmt.Sprintf("a %s such as %q", l.name, example), v)
	}
	if l.unit == day {
		return t.Unix() / int64(day/time.Second), nil
	}
	if l.layout == timeLayout {
		t = t.AddDate(1970, 0, 0)
	}
	// time.Parse drops the digits after the ninth.
	fraction := text[strings.IndexAny(text, ".,")+1:]
	fraction = strings.TrimSuffix(fraction, strings.TrimLeft(fraction, "0123456789"))
	if t.Nanosecond()%int(l.unit) != 0 || len(strings.TrimRight(fraction, "0")) > 9 {
		return 0, fmt.Errorf("%s would be rounded, because a %s is precise to %v", text, l.name, l.unit)
	}
	n := t.Unix()*int64(time.Second/l.unit) + int64(t.Nanosecond())/int64(l.unit)
	if !l.timeOf(n).Equal(t) {
		return 0, fmt.Errorf("%s is out of range for a %s", text, l.name)
	}
	return n, nil
}

func (l *logicalType) printBytes(j *job, data []byte) error {
	switch l.name {
	case "decimal":
		text, err := formatDecimal(data, l.scale)
		j.printName(text)
		return err
	case "uuid":
		j.printName(formatUUID(data))
	case "duration":
		j.printName(formatDuration(data))
	default:
		j.printBytes(data)
	}
	return nil
}

// parseBytes extends a decimal to size bytes.
func (l *logicalType) parseBytes(v value, size int) ([]byte, error) {
	switch l.name {
	case "decimal":
		data, digits, err := parseDecimal(v, l.scale, size)
		if digits > l.precision {
			return nil, expected(fmt.Sprintf("a decimal with at most %d digits before the point", l.precision-l.scale), v)
		}
		return data, err
	case "uuid":
		return parseUUID(v)
	case "duration":
		var months, days, seconds, millis uint32
		_, errScan := fmt.Sscanf(brief(v.text()), durationFormat, &months, &days, &seconds, &millis)
		data, err := binary.Append(nil, binary.LittleEndian, []uint32{months, days, 1000*seconds + millis})
		if errScan != nil || err != nil || formatDuration(data) != v.text() {
			return nil, expected(`months, days and seconds, such as "P1M2DT3.500S"`, v)
		}
		return data, nil
	}
	return v.bytes()
}

func formatDuration(data []byte) string {
	d := avro.DurationFromBytes(data)
	return fmt.Sprintf(durationFormat, d.Months, d.Days, d.Milliseconds/1000, d.Milliseconds%1000)
}

func formatUUID(data []byte) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", data[:4], data[4:6], data[6:8], data[8:10], data[10:])
}

func parseUUID(v value) ([]byte, error) {
	data, err := hex.DecodeString(strings.ReplaceAll(v.text(), "-", ""))
	if err != nil || len(data) != 16 || v.kind() != kindString {
		return nil, expected(`a UUID such as "123e4567-e89b-12d3-a456-426614174000"`, v)
	}
	return data, nil
}

// formatDecimal returns a big-endian two's complement integer divided by 10^scale.
func formatDecimal(data []byte, scale int) (string, error) {
	if len(data) > DigitsMax || scale < 0 || scale > DigitsMax {
		return "", errDigits
	}
	n := new(big.Int).SetBytes(data)
	sign := ""
	if len(data) > 0 && data[0] >= 0x80 {
		sign = "-"
		n.Sub(new(big.Int).Lsh(big.NewInt(1), uint(8*len(data))), n)
	}
	digits := n.String()
	switch {
	case len(digits) > DigitsMax:
		return "", errDigits
	case scale == 0:
		return sign + digits, nil
	}
	digits = strings.Repeat("0", max(scale+1-len(digits), 0)) + digits
	return sign + digits[:len(digits)-scale] + "." + digits[len(digits)-scale:], nil
}

// parseDecimal is the inverse of formatDecimal. It returns at least size bytes, and the number of significant digits.
func parseDecimal(v value, scale, size int) (data []byte, digits int, err error) {
	number := v.unquoteNumber()
	if number.kind() != kindNumber {
		return nil, 0, expected(`a decimal such as "12.5"`, v)
	}
	if _, _, err := splitNumber(string(number)); err != nil || max(scale, size) > DigitsMax {
		return nil, 0, errDigits
	}
	text := number.scaled(scale)
	n, ok := new(big.Int).SetString(text, 10)
	if !ok {
		return nil, 0, fmt.Errorf("%s would be rounded; give at most %d digits after the point", brief(string(v)), scale)
	}
	digits = len(strings.TrimPrefix(text, "-"))
	if digits > DigitsMax {
		return nil, 0, errDigits
	}
	var mask byte
	if n.Sign() < 0 {
		mask = 0xff
		n.Not(n)
	}
	data = n.FillBytes(make([]byte, max(n.BitLen()/8+1, size)))
	for i := range data {
		data[i] ^= mask
	}
	return data, digits, nil
}
