package config

import (
	"os"
	"strings"
	"testing"
)

func TestEphemeralChangesOnlyDefaults(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("trunkline.yaml", []byte("data: /srv/real\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct {
		args, env []string
		wantData  string // empty: temporary
		wantErr   string
	}{
		"file is not found by itself": {},
		"named file":                  {args: []string{"-c", "trunkline.yaml"}, wantData: "/srv/real"},
		"file in a variable":          {env: []string{"TRUNKLINE_CONFIG=trunkline.yaml"}, wantData: "/srv/real"},
		"flag":                        {args: []string{"--data", "/srv/own"}, wantData: "/srv/own"},
		"variable":                    {env: []string{"TRUNKLINE_DATA=/srv/own"}, wantData: "/srv/own"},
		"ZooKeeper":                   {args: []string{"--zookeeper", "127.0.0.1:2181"}, wantErr: "--ephemeral runs a standalone server"},
		"voters":                      {args: []string{"--voters", "127.0.0.1:8765"}, wantErr: "--ephemeral runs a standalone server"},
	} {
		t.Run(name, func(t *testing.T) {
			c, _, err := Open(append(tc.args, "--ephemeral"), tc.env)
			switch {
			case tc.wantErr != "":
				if err == nil || !strings.Contains(err.Error(), tc.wantErr) {
					t.Errorf("got %v, want %q", err, tc.wantErr)
				}
			case err != nil:
				t.Error(err)
			case c.TemporaryData != (tc.wantData == ""), !c.TemporaryData && c.Data != tc.wantData:
				t.Errorf("data is %s, temporary: %t", c.Data, c.TemporaryData)
			case c.Storage.Reserve != 256<<10 || c.Storage.Journal != 0:
				t.Errorf("the server takes space in advance: %+v", c.Storage)
			}
		})
	}
}
