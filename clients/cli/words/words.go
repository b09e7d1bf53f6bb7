// Package words formats numbers and names for people.
package words

import (
	"cmp"
	"strconv"
	"time"

	"github.com/dustin/go-humanize"
)

// Name returns a name that another program has chosen, without control characters, or "-".
func Name(name string) string {
	quoted := strconv.QuoteToGraphic(cmp.Or(name, "-"))
	return quoted[1 : len(quoted)-1]
}

// Records returns a number of records with its unit.
func Records(n int64) string {
	if n == 1 {
		return "1 record"
	}
	return humanize.Comma(n) + " records"
}

// Age formats seconds for people.
func Age(seconds float64) string {
	d := time.Duration(seconds * float64(time.Second))
	switch {
	case d >= 48*time.Hour:
		return strconv.Itoa(int(d/(24*time.Hour))) + "d"
	case d >= time.Minute:
		return d.Round(time.Second).String()
	}
	return d.Round(time.Second / 10).String()
}
