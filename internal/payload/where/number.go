package where

import (
	"cmp"
	"strconv"
	"strings"
)

// number is sign × 0.DIGITS × 10^exponent. Unlike a float it keeps all digits, and unlike math/big it needs no memory for
// a large exponent.
type number struct {
	sign            int
	whole, fraction string // together the digits, without leading zeros
	exponent        int64
}

// parseNumber accepts the numbers of JSON. So a code with a leading zero, such as 01234, is text.
func parseNumber(text string) (n number, ok bool) {
	text, isNegative := strings.CutPrefix(text, "-")
	exponent := "0"
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		text, exponent = text[:i], text[i+1:]
	}
	whole, fraction, hasPoint := strings.Cut(text, ".")
	hasLeadingZero := len(whole) > 1 && whole[0] == '0'
	if !isDigits(whole) || hasLeadingZero || hasPoint && !isDigits(fraction) {
		return n, false
	}
	power, err := strconv.ParseInt(exponent, 10, 32)
	n = number{sign: 1, whole: whole, fraction: fraction, exponent: power + int64(len(whole))}
	if whole == "0" {
		n.whole = ""
		n.fraction = strings.TrimLeft(fraction, "0")
		n.exponent = power - int64(len(fraction)-len(n.fraction))
	}
	if n.digits() == 0 {
		n.sign = 0
	} else if isNegative {
		n.sign = -1
	}
	return n, err == nil
}

func isDigits(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r < '0' || r > '9' })
}

func (n number) digits() int { return len(n.whole) + len(n.fraction) }

func (n number) digit(i int) byte {
	switch {
	case i < len(n.whole):
		return n.whole[i]
	case i < n.digits():
		return n.fraction[i-len(n.whole)]
	}
	return '0'
}

func (n number) compare(other number) int {
	if n.sign != other.sign {
		return cmp.Compare(n.sign, other.sign)
	}
	order := cmp.Compare(n.exponent, other.exponent)
	for i := 0; order == 0 && i < max(n.digits(), other.digits()); i++ {
		order = cmp.Compare(n.digit(i), other.digit(i))
	}
	return n.sign * order
}
