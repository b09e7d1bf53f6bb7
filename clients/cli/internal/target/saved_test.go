package target

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/savedlogin"
	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

func TestSavedLoginReachesOnlyItsServer(t *testing.T) {
	const token = `,"user":"al","auth_token":"saved"`
	for _, c := range []struct {
		name          string
		saved         savedlogin.Login // by default for the server's address and cluster
		flags         profile.Login
		want, refusal string
	}{
		{name: "same server", want: token},
		{name: "same user", flags: profile.Login{User: "al"}, want: token},
		{name: "another user", flags: profile.Login{User: "root"}, want: `,"user":"root","pass":"typed"`},
		{name: "another secret", flags: profile.Login{Token: "x"}, want: `,"auth_token":"x"`},
		{name: "another address", saved: savedlogin.Login{Server: "mq.example.com"}},
		{name: "another cluster", saved: savedlogin.Login{Cluster: "other"}, refusal: "another cluster"},
		{name: "server has lost TLS", saved: savedlogin.Login{UsesTLS: true}, refusal: "does not support TLS"},
	} {
		t.Run(c.name, func(t *testing.T) {
			script := strings.NewReplacer(`"proto":1`, `"proto":1,"auth_required":true`, `"addresses":true`, `"addresses":true`+c.want,
				`"protocol":1,"echo"`, `"name":"trunkline-cli","protocol":1,"echo"`).Replace(scripted.Hello) + "\ncut"
			if c.refusal != "" {
				script, _, _ = strings.Cut(script, "> CONNECT")
			}
			f := Flags{Server: scripted.Start(t, script), Login: c.flags}
			variables := map[string]string{"XDG_CONFIG_HOME": t.TempDir()}
			env := func(name string) string { return variables[name] }
			file, _ := (&Target{URL: cmp.Or(c.saved.Server, f.Server)}).LoginFile(env)
			err := file.Save(t.Context(), &savedlogin.Login{
				Cluster: cmp.Or(c.saved.Cluster, "c"), UsesTLS: c.saved.UsesTLS, User: "al", Token: "saved", RefreshAt: time.Now().Add(time.Hour),
			})
			if err != nil {
				t.Fatal(err)
			}
			to, err := f.Resolve(env, func(string) (string, bool, error) { return "typed", true, nil })
			if err != nil {
				t.Fatal(err)
			}
			client, err := to.Dial(t.Context())
			if err == nil {
				client.Close()
			}
			if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("got %v", err)
			}
		})
	}
}
