package login

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod"
	"github.com/go-rod/rod/lib/launcher"
	"github.com/go-rod/rod/lib/proto"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// openPage starts a Chromium without cookies. A failed Must method of the page ends the test.
func openPage(t *testing.T, url string) *rod.Page {
	chromium := launcher.New().Bin(testenv.Program(t, "chromium")).Leakless(false).NoSandbox(os.Geteuid() == 0).
		Set("disable-gpu").Set("disable-quic").Set("disable-component-update").
		Set("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost")
	address, err := chromium.Launch()
	check(t, err)
	t.Cleanup(func() {
		chromium.Kill()
		chromium.Cleanup()
	})
	browser := rod.New().ControlURL(address).NoDefaultDevice()
	check(t, browser.Connect())
	page, err := browser.Page(proto.TargetCreateTarget{URL: url})
	check(t, err)
	return page.Timeout(2 * harness.Patience).WithPanic(func(err any) {
		shown, _ := page.Timeout(harness.Patience).Eval("() => location + '\\n' + document.body.innerText")
		t.Fatalf("%v; the browser shows %+v", err, shown)
	})
}

func logInAsAlice(page *rod.Page) {
	button := page.MustElement("#kc-login")
	page.MustWaitLoad()
	page.MustElement("#username").MustInput("alice")
	page.MustElement("#password").MustInput("secret-of-alice")
	button.MustClick()
}

func (s *site) logInToConsole(t *testing.T) {
	page := openPage(t, "http://"+s.server.HTTP+"/topics")
	page.MustElement(`a[href^="/login/start"]`).MustClick()
	logInAsAlice(page)
	page.MustElementR("body", `\bsupport\b`)
	page.MustElementR("a", "^orders$")
	expectNoToken(t, page.MustInfo().URL+page.MustHTML())
}

func (s *site) logInWithCLI(t *testing.T) {
	run(t, s.admin, "kcadm.sh update realms/corp -s accessTokenLifespan=20")
	console := harness.NewConsole(t, s.server.Client)
	ctx, cancel := context.WithTimeout(t.Context(), 3*harness.Patience)
	cmd := exec.CommandContext(ctx, harness.Binary("trunkline"), "login", "--no-browser")
	cmd.Env = append(os.Environ(), "TRUNKLINE_URL="+s.server.Client, "XDG_CONFIG_HOME="+filepath.Join(console.Dir, "config"))
	defer func() {
		cancel()
		_ = cmd.Wait()
	}()
	pipe, err := cmd.StdoutPipe()
	check(t, err)
	cmd.Stderr = cmd.Stdout
	check(t, cmd.Start())
	var output strings.Builder
	urlPattern := regexp.MustCompile(`http://\S+code_challenge\S+`)
	for lines := bufio.NewScanner(io.TeeReader(pipe, &output)); lines.Scan(); {
		if url := urlPattern.FindString(lines.Text()); url != "" {
			logInAsAlice(openPage(t, url))
		}
	}
	if err := cmd.Wait(); err != nil || !strings.Contains(output.String(), "support") {
		t.Fatalf("%v\n%s", err, &output)
	}
	expectNoToken(t, output.String())
	if got := run(t, console, "trunkline sub orders@earliest --exit"); got != "one tea" {
		t.Errorf("the person reads %q", got)
	}
	expiry := func() time.Time {
		var user struct{ Session answer.Session }
		check(t, json.Unmarshal([]byte(run(t, console, "trunkline user info --json")), &user))
		return user.Session.Expires
	}
	first := expiry()
	harness.Eventually(t, "the CLI refreshes its token", func() bool { return expiry().Sub(first) >= time.Second })
}
