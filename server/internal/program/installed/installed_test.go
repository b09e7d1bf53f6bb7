package installed

import (
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"
)

func version(name string) Version { return Version{SHA256: strings.Repeat(name, 64), Version: name} }

func TestRollBackReturnsToTheVersionBeforeTheLastInstallation(t *testing.T) {
	for steps, want := range map[string]string{ // a digit installs that version, and < rolls back
		"12<": "1", "123<": "2", "122<": "1", "12<3<": "1", "121<": "2",
		"<": "refused", "1<": "refused", "11<": "refused", "123<<": "refused",
	} {
		var l List
		ok := true
		for _, step := range steps {
			if step == '<' {
				l, ok = l.RollBack("storage", "own")
			} else {
				l = l.Install("storage", "own", version(string(step)), nil).Install("partitioner", "own", version("9"), nil)
			}
		}
		p, _ := l.Find("storage", "own")
		if got := map[bool]string{true: p.Current.Version, false: "refused"}[ok]; got != want {
			t.Errorf("%s: %s, want %s", steps, got, want)
		}
	}
}

func TestFolderKeepsTheListAndTwoVersions(t *testing.T) {
	data := t.TempDir()
	if err := os.Mkdir(Folder(data), 0o700); err != nil {
		t.Fatal(err)
	}
	var l List
	for _, name := range []string{"1", "2", "3"} {
		l = l.Install("storage", "own", version(name), nil)
		if err := os.WriteFile(l[0].Path(data, l[0].Current), nil, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(l.Write(data), l.Prune(data)); err != nil {
		t.Fatal(err)
	}
	files, _ := os.ReadDir(Folder(data))
	_, gone := os.Stat(l[0].Path(data, version("1")))
	if read, err := Read(data); err != nil || !reflect.DeepEqual(read, l) || len(files) != 3 || gone == nil {
		t.Errorf("%+v, %v, files %v", read, err, files)
	}
}
