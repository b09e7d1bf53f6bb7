package bench

import (
	"math"
	"strconv"
	"strings"
)

// figure returns three significant digits, or all digits of a larger number.
func figure(v float64) string {
	return strconv.FormatFloat(v, 'f', min(max(2-int(math.Floor(math.Log10(max(v, 1e-3)))), 0), 2), 64)
}

func rateText(rate float64) string {
	switch {
	case rate >= 1e6:
		return figure(rate/1e6) + " M/s"
	case rate >= 1e3:
		return figure(rate/1e3) + " k/s"
	}
	return figure(rate) + "/s"
}

func tableLine(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// table puts a head above the lines. Without lines, it is empty.
func table(lines string, heads ...string) string {
	if lines == "" {
		return ""
	}
	return tableLine(heads...) + strings.Repeat("|---", len(heads)) + "|\n" + lines
}

// titled puts a heading and an optional paragraph above a body. Without a body, it is empty.
func titled(title, intro, body string) string {
	if body == "" {
		return ""
	}
	if intro != "" {
		intro += "\n\n"
	}
	return "\n### " + title + "\n\n" + intro + body
}
