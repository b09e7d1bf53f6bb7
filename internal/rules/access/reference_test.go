package access

import (
	"testing"
)

func TestReferenceEndsWithItsUser(t *testing.T) {
	users := NewSet(&User{Name: "root"}, &User{Name: "app", ID: "app#2"})
	elsewhere := NewSet(&User{Name: "root", ID: "root#3"}, &User{Name: "app"})
	for reference, want := range map[string]string{"root": "root", "app#2": "app", "app#1": "app (removed)", "app": "app (removed)", Local: Local} {
		restored := elsewhere.Resolve(elsewhere.Adopt(users.Export(reference)))
		if got := users.Resolve(reference); got != want || restored != want {
			t.Errorf("%s is %q, and after a restore %q, want %q", reference, got, restored, want)
		}
	}
}

func TestTranslateKeepsCopiedAndLocalUsersApart(t *testing.T) {
	for reference, want := range map[string]string{
		"": "", Local: Local, Everybody: Everybody, "app (removed)": "app (removed)", "app#2": "app#2",
		"app":   "app#a", // a user of cluster a without an id
		"app#b": "app",   // its copy of such a user of cluster b
	} {
		got := Translate(reference, "a", "b")
		if back := Translate(got, "b", "a"); got != want || back != reference {
			t.Errorf("%q is %q, and on the way back %q, want %q", reference, got, back, want)
		}
	}
}
