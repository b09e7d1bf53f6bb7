package console

import (
	"cmp"
	"html"
	"html/template"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// rowsMax is the number of rows on a page.
const rowsMax = 50

// listing is one page of a list. The parameters q, sort and page of the URL select it.
type listing[T any] struct {
	Rows               []T
	First, Last, Total int    // rows that match, counted from 1
	Previous, Next     string // links; empty: there is no such page
	Query, Sort        string
	form               url.Values
}

// orders has the numbers by which a list can be sorted, the largest first.
type orders[T any] map[string]func(T) float64

// paginate filters and sorts all in place. text returns what a search looks at, and is nil for a list without a search.
func paginate[T any](form url.Values, all []T, text func(T) string, by orders[T]) listing[T] {
	l := listing[T]{Sort: form.Get("sort"), form: form}
	if text != nil {
		l.Query = strings.TrimSpace(form.Get("q"))
		wanted := strings.ToLower(l.Query)
		all = slices.DeleteFunc(all, func(row T) bool { return !strings.Contains(strings.ToLower(text(row)), wanted) })
	}
	if number := by[l.Sort]; number != nil {
		sortDown(all, number)
	}
	page, _ := strconv.Atoi(form.Get("page")) // anything else is the first page
	page = max(1, min(page, (len(all)+rowsMax-1)/rowsMax))
	l.First, l.Last, l.Total = (page-1)*rowsMax+1, min(page*rowsMax, len(all)), len(all)
	l.Rows = all[l.First-1 : l.Last]
	if page > 1 {
		l.Previous = link(form, "page", strconv.Itoa(page-1))
	}
	if l.Last < l.Total {
		l.Next = link(form, "page", strconv.Itoa(page+1))
	}
	return l
}

func sortDown[T any, N cmp.Ordered](all []T, number func(T) N) {
	slices.SortStableFunc(all, func(a, b T) int { return cmp.Compare(number(b), number(a)) })
}

// SortBy returns the attributes of a link that sorts the list.
func (l listing[T]) SortBy(order string) template.HTMLAttr {
	attributes := `href="` + html.EscapeString(link(l.form, "sort", order, "page", "")) + `"`
	if order != "" && order == l.Sort {
		attributes += ` aria-current="true"`
	}
	return template.HTMLAttr(attributes)
}

// link returns the query of form with some keys set to other values. It leaves out the message of an action, and empty
// values except those of settings.
func link(form url.Values, keysAndValues ...string) string {
	changed := url.Values{}
	maps.Copy(changed, form)
	for pair := range slices.Chunk(keysAndValues, 2) {
		changed.Set(pair[0], pair[1])
	}
	maps.DeleteFunc(changed, func(key string, values []string) bool {
		return key == "done" || strings.Join(values, "") == "" && !strings.HasPrefix(key, "set.")
	})
	return "?" + changed.Encode()
}
