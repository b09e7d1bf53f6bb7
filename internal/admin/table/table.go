// Package table renders the responses to administrative requests for people. The CLI and the verb SHOW share it.
//
// Other programs choose many of the names and texts, so every cell and line passes through words.Visible.
package table

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// Table prints aligned columns.
type Table struct {
	out   io.Writer
	rows  [][]string
	flags uint // for the tabwriter
}

// gap is the number of spaces between two columns.
const gap = 2

// New begins a table.
func New(out io.Writer) *Table { return &Table{out: out} }

// Row adds a row.
func (t *Table) Row(cells ...string) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = words.Visible(cell)
	}
	t.rows = append(t.rows, row)
}

// Flush prints the rows, and empties the table.
func (t *Table) Flush() error {
	w := tabwriter.NewWriter(t.out, 0, 0, gap, ' ', t.flags)
	end := "\n"
	if t.flags&tabwriter.AlignRight != 0 {
		end = "\t\n" // a tabwriter aligns only the cells that end with a tab
	}
	rows := t.rows
	t.rows = nil
	for _, row := range rows {
		if _, err := io.WriteString(w, strings.Join(row, "\t")+end); err != nil {
			return err
		}
	}
	return w.Flush()
}

// Printer prints responses. It ignores write errors, so Out must be a buffer, or keep its error as a bufio.Writer does.
type Printer struct {
	Out io.Writer
	// Width is the number of characters in a line, to which tables are narrowed as far as possible. 0: no limit.
	Width int
}

// Linef prints one line.
func (p Printer) Linef(format string, args ...any) {
	fmt.Fprintln(p.Out, words.Visible(fmt.Sprintf(format, args...)))
}

// flush prints a table. While the table is wider than Width, it leaves out the next of the optional columns.
func (p Printer) flush(t *Table, optional ...string) {
	if p.Width > 0 {
		t.clip()
		for _, heading := range optional {
			if t.width() > p.Width {
				t.removeColumn(heading)
			}
		}
	}
	_ = t.Flush() // see Printer
}

// cellRunesMax limits a cell of a narrowed table, because one long cell pads all rows. Names of topics and groups are shorter.
const cellRunesMax = 256

func (t *Table) clip() {
	for _, row := range t.rows {
		for i, cell := range row {
			if utf8.RuneCountInString(cell) > cellRunesMax {
				row[i] = fmt.Sprintf("%.*s…", cellRunesMax, cell)
			}
		}
	}
}

// width returns the number of characters in the longest line.
func (t *Table) width() (total int) {
	for column := range t.rows[0] {
		widest := 0
		for _, row := range t.rows {
			if column < len(row) {
				widest = max(widest, utf8.RuneCountInString(row[column]))
			}
		}
		total += widest + gap
	}
	if t.flags&tabwriter.AlignRight == 0 {
		total -= gap
	}
	return total
}

func (t *Table) removeColumn(heading string) {
	column := slices.Index(t.rows[0], heading)
	for i, row := range t.rows {
		if column >= 0 && column < len(row) {
			t.rows[i] = slices.Delete(row, column, column+1)
		}
	}
}

// settings adds a row for each setting, in the order of the keys.
func settings[V any](t *Table, all map[string]V) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		t.Row("  "+key, setting(key, partitioning.Describe(all[key])))
	}
}

// setting formats the value of a setting for people.
func setting(key, value string) string {
	if strings.HasPrefix(key, partitioning.Prefix) { // only the plugin knows what the value means
		return value
	}
	if value == "-1" {
		return "-1 (no limit)"
	}
	if size, err := strconv.ParseInt(value, 10, 64); err == nil && size >= 0 && strings.HasSuffix(key, ".bytes") {
		return address.FormatBytes(size)
	}
	return value
}

// decimal formats a number without separators.
func decimal[N ~int | ~int32 | ~int64](n N) string { return strconv.FormatInt(int64(n), 10) }
