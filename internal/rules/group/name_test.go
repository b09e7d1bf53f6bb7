package group

import (
	"strings"
	"testing"
)

func TestNamesOfKafkaHaveOneForm(t *testing.T) {
	for id, name := range map[string]string{
		"billing": "billing", "com.shop.v2": "com.shop.v2", "..": "%2E.", "a b/ä": "a%20b%2F%C3%A4", "100%": "100%25", "a>": "a%3E",
		"orders:workers": "orders:workers", "orders:a%20b": "orders:a%20b", "host:1.2": "host%3A1.2", strings.Repeat("x", 1024): strings.Repeat("x", 1024),
	} {
		if FromKafka(id) != name || ToKafka(name) != id || CheckName(name) != nil {
			t.Errorf("%q is %q, and %q is %q: %v", id, FromKafka(id), name, ToKafka(name), CheckName(name))
		}
	}
	for _, name := range []string{"", ".", "a b", "%41", "%2f", "%", "orders%3Aworkers", "a:", ":a", "a:b:c", strings.Repeat("x", 1025)} {
		if CheckName(name) == nil {
			t.Errorf("%q is accepted", name)
		}
	}
}

func TestDisplayedNameCanBeTyped(t *testing.T) {
	long := strings.Repeat("я", 512)
	for id, want := range map[string]string{"订单服务": "订单服务", long: long, "a b": "a%20b", "ä\x1b": "%C3%A4%1B", "ä;": "%C3%A4%3B", "\xff": "%FF"} {
		name := FromKafka(id)
		if got := Display(name); got != want || FromTyped(got) != name || FromTyped(id) != name || CheckName(name) != nil {
			t.Errorf("%q is shown as %q, which means %q", id, got, FromTyped(got))
		}
	}
}
