package command

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// commands returns the complete commands of an input, one after the other.
func commands(input string, each func(*line.Command)) {
	p := line.NewParser(line.Limits{ControlLine: 4096, Payload: 1 << 16})
	var cmd line.Command
	for input != "" {
		n := copy(p.Buffer(), input)
		p.Advance(n)
		input = input[n:]
		for {
			ok, err := p.Next(&cmd)
			if err != nil {
				return
			} else if !ok {
				break
			}
			each(&cmd)
		}
	}
}

func TestWrongUserRequestsAreRefusedWithoutTheirSecrets(t *testing.T) {
	for input, want := range map[string]string{
		"USER ADD password=hunter2":                                "has 1 arguments",
		"USER ADD a hunter2":                                       "option 1",
		"USER ADD a password=x hunter2":                            "option 2",
		"USER ADD a pasword=hunter2":                               "use admin=",
		"USER ADD a password=hunter2%":                             "%25",
		"USER ADD a password=hunter2" + strings.Repeat("x", 512):   "at most 512",
		"USER ADD a nkey=SUhunter2":                                "keep the seed",
		"USER ADD a token=hunter2":                                 "true or false",
		"USER ADD a bytes_in=10":                                   "at least 1KiB",
		"USER ADD a connections=-1":                                "is a number",
		"USER ADD $local":                                          "is not allowed",
		"USER ADD _format":                                         "is not allowed",
		"USER ALTER a":                                             "has 1 arguments",
		"ACL ADD a produce orders":                                 "not a resource",
		"ACL ADD a produce topic:orders deny":                      "has 4 arguments",
		"ACL ADD a produce, topic:orders":                          "not an action",
		"ACL TEST a produce,consume cluster":                       "one action",
		"ACL ADD a consume topic:" + strings.Repeat("hunter", 100): "not a resource",
	} {
		commands(input+"\n", func(cmd *line.Command) {
			if _, err := ParseAdmin(cmd); err == nil || !strings.Contains(err.Text(), want) || strings.Contains(err.Text(), "hunter2") {
				t.Errorf("%.60s: %v, want %q", input, err, want)
			}
		})
	}
}

// FuzzBeforeLogin runs all that a stranger's bytes reach: the parser, CONNECT and AUTH, and the checks of credentials.
func FuzzBeforeLogin(f *testing.F) {
	const nkey = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4"
	if !access.IsNKey(nkey) {
		f.Fatal("the example is no nkey")
	}
	// The password has one iteration, so that the fuzzer spends its time elsewhere.
	users := access.NewSet(&access.User{Name: "a", NKey: nkey, Token: "00", Password: &access.Password{Salt: []byte("s"), Iterations: 1}})
	for _, seed := range []string{"AUTH a b c\r\n", "auth token\n", "HELP AUTH\n\nQUIT\n", "PUB a 1\r\nx\r\n", "GET / HTTP/1.1\r\n",
		`CONNECT {"user":"a","pass":"b","auth_token":"","lang":"go"}` + "\n", `CONNECT {"nkey":"` + nkey + `","sig":"AAAA"}` + "\n"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input string) {
		commands(input, func(cmd *line.Command) {
			var p access.Proof
			switch cmd.Verb {
			case line.Help:
				_, _ = Help(cmd)
			case line.Auth:
				p = ParseAuth(cmd)
			case line.Connect:
				_, _ = ParseConnect(cmd.Args)
				p = ParseProof(cmd.Args)
			}
			p.User, p.Nonce = "a", "nonce"
			if u, _, err := users.Verify(p); err == nil {
				t.Fatalf("%q logs in as %s", input, u.Name)
			}
		})
	})
}
