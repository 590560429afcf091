package integration_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Each snippet of the page must be part of a program that TestFrameworks or TestTypeScriptRecipes runs.
// Only its indentation as a whole may differ.
func TestFrameworkSnippetsAreInThePrograms(t *testing.T) {
	read := func(pattern string) (all string) {
		paths, _ := filepath.Glob(pattern)
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			all += string(text)
		}
		return all
	}
	programs := read("frameworks/*.py") + read("frameworks/*.js") + read("frameworks/*/main.go") +
		read("frameworks/typescript/*.ts") + read("frameworks/typescript/*.sh") + read("frameworks/typescript/migrations/*.ts")
	snippets := regexp.MustCompile("(?s)```\\w*\n(.*?)```").FindAllStringSubmatch(read("../docs/replacing-a-direct-publish.md"), -1)
	if len(snippets) == 0 {
		t.Fatal("the page has no snippets")
	}
	line := regexp.MustCompile(".+")
	for _, snippet := range snippets {
		found := false
		for _, indent := range []string{"", "\t", "  ", "    "} {
			found = found || strings.Contains(programs, line.ReplaceAllString(snippet[1], indent+"$0"))
		}
		if !found {
			t.Errorf("no program contains this snippet:\n%s", snippet[1])
		}
	}
}

// The programs in the folder frameworks enqueue events with the role outbox_writer.
//
//test:frameworks needs Python, Node.js and the frameworks
func TestFrameworks(t *testing.T) {
	t.Parallel()
	owner, writer := newOutboxWithWriter(t)
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("frameworks")); err != nil {
		t.Fatal(err)
	}
	runProgram(t, dir, nil, "npm ci --no-audit --no-fund --prefer-offline")
	owner.goBuild("frameworks", "-ldflags=-w", "-o", dir+"/bin/", "./...")
	const python = "/usr/bin/python3 " // Debian's packages are for Debian's Python

	for name, command := range map[string]string{
		"Django":                python + "with_django.py",
		"SQLAlchemy":            python + "with_sqlalchemy.py",
		"TypeORM":               "node typeorm.js",
		"Sequelize":             "node sequelize.js",
		"GORM":                  "bin/gorm",
		"GORM with PrepareStmt": "bin/gorm -prepare",
	} {
		t.Run(name, func(t *testing.T) {
			o := *owner
			o.tb = t
			defer o.exec("drop table if exists orders, django_migrations; delete from outbox.events")
			const columns = "select count(*) from information_schema.columns where table_schema = 'outbox'"
			before := o.count(columns)
			runProgram(t, dir, owner.env(), command+" migrate")
			if after := o.count(columns); after != before {
				t.Errorf("the ORM's migration left %d of the outbox's %d columns", after, before)
			}
			checkRecipe(t, &o, func(action string) *program { return startProgram(t, dir, writer.env(), command+" "+action) })
		})
	}

	owner.relay().ready()
	for _, test := range []struct {
		name, command, want string
		events              int
	}{
		{"Celery", python + "with_celery.py", strings.Repeat("billed 42: 99\n", 2), 1},
		{"NestJS", "node nestjs.js", strings.Repeat("placed 42: 99, billed 42: 99\n", 2), 2},
		{"Watermill", "bin/watermill", strings.Repeat(`m1 acme "not JSON \xff"`+"\n", 4), 2},
		{"CloudEvents", "node cloudevents.js", strings.Repeat("order.placed 42: 99\n", 2), 2},
	} {
		t.Run(test.name, func(t *testing.T) {
			o := *owner
			o.tb = t
			defer o.exec("delete from outbox.events")
			if got := runProgram(t, dir, writer.env(), test.command); got != test.want {
				t.Errorf("the program printed %q, want %q", got, test.want)
			}
			o.allPublished()
			if n := o.count("select count(*) from outbox.events"); n != test.events {
				t.Errorf("%d events went through the outbox, want %d", n, test.events)
			}
		})
	}
}

// The programs in frameworks/typescript are checked by the compiler, and run with the role outbox_writer. Drizzle and Knex also apply the
// outbox's migration. Prisma does not, because its migrations need a native engine that is not in npm.
//
//test:frameworks needs Node.js and the ORMs
func TestTypeScriptRecipes(t *testing.T) {
	t.Parallel()
	owner, writer := newOutboxWithWriter(t)
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("frameworks/typescript")))
	ownerEnv := append(owner.env(), "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"),
		"PRISMA_SCHEMA_ENGINE_BINARY=/bin/false", "CHECKPOINT_DISABLE=1") // so that Prisma neither downloads that engine nor looks for updates
	runProgram(t, dir, nil, "npm ci --no-audit --no-fund --prefer-offline")
	runProgram(t, dir, ownerEnv, "npx prisma generate")
	runProgram(t, dir, nil, "npx tsc")

	for tool, migrate := range map[string]string{"prisma": "outbox-relay migrate", "drizzle": "sh migrate_drizzle.sh", "knex": "sh migrate_knex.sh"} {
		t.Run(tool, func(t *testing.T) {
			o := *owner
			o.tb = t
			o.exec("drop schema if exists outbox cascade; drop table if exists orders, knex_migrations, knex_migrations_lock")
			runProgram(t, dir, ownerEnv, "env "+migrate) // env uses the PATH of ownerEnv
			if f := o.examine("definitions"); f.Level != setup.OK {
				t.Errorf("after the migration: %+v", f)
			}
			o.exec(sql.GrantStatements("outbox"))
			o.exec("create table if not exists orders (id int primary key, total int not null)")

			start := func(action string) *program {
				return startProgram(t, dir, writer.env(), "node with_"+tool+".ts "+action)
			}
			checkRecipe(t, &o, start)
			start("list").wait()
			if n := o.count(`select count(*) from outbox.events where payload::jsonb = '[1, "two"]'`); n != 1 {
				t.Errorf("%d events have the array as their payload, want 1", n)
			}
		})
	}
}

// newOutboxWithWriter returns a migrated outbox twice: with its owner's login, and with one that has the role outbox_writer and may use
// the tables of the schema public. Roles belong to a whole server, so it starts a PostgreSQL of its own.
func newOutboxWithWriter(t *testing.T) (owner, writer *outbox) {
	t.Helper()
	owner = newOutboxAt(t, stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL, "outbox")
	owner.migrate()
	owner.exec(sql.GrantStatements("outbox"))
	owner.exec("create role shop login in role outbox_writer; alter default privileges in schema public grant all on tables to shop")
	writer = owner.via(strings.Replace(owner.databaseURL, "//postgres:", "//shop:", 1), owner.amqpURL)
	if writer.databaseURL == owner.databaseURL {
		t.Fatal("the writer has the owner's login")
	}
	return owner, writer
}

// checkRecipe checks a program that adds 10 to the total of order 42, and enqueues an event with the new total. start starts it with the
// argument commit or rollback.
func checkRecipe(t *testing.T, o *outbox, start func(action string) *program) {
	t.Helper()
	o.exec("insert into orders (id, total) values (42, 100)")
	start("rollback").wait()
	if n := o.count("select count(*) from outbox.events"); n != 0 {
		t.Errorf("%d events after a rollback", n)
	}

	// Another writer has the order's lock, and adds its event only when the program waits for that lock. If the program has added its own
	// event by then, that one has the lower sequence number, although it is committed later.
	other := o.connect()
	stacktest.Exec(t, other, "begin; update orders set total = total + 1")
	p := start("commit")
	o.eventually("the program waits for the order", func() bool { return p.hasEnded() || o.isBlocking(other) })
	stacktest.Exec(t, other, `select outbox.enqueue('order', 42, 'order.changed', '{"total": 101}', ordering_key => 'order/42'); commit`)
	p.wait()

	var totals string
	must(t, o.pool.QueryRow(t.Context(), `select string_agg(payload->>'total', ', ' order by sequence) from outbox.events
		where aggregate_id = '42' and event_type = 'order.changed' and ordering_key = 'order/42'`).Scan(&totals))
	if totals != "101, 111" {
		t.Errorf("by their sequence numbers the events have the totals %s, want 101, 111", totals)
	}
	if n := o.count("select count(*) from orders o join outbox.events e on e.xmin = o.xmin where total = 111"); n != 1 {
		t.Errorf("the transaction that has set the total to 111 has enqueued %d events, want 1", n)
	}
}

// program is a run of a command line.
type program struct {
	t       *testing.T
	command string
	ended   chan struct{}

	// These are complete when ended is closed.
	stdout, stderr stacktest.Buffer
	err            error
}

// startProgram starts a command line in dir. If the program hangs or outlives the test, it is killed with its children.
func startProgram(t *testing.T, dir string, env []string, command string) *program {
	p := &program{t: t, command: command, ended: make(chan struct{})}
	ctx, cancel := context.WithTimeout(t.Context(), stacktest.Timeout)
	args := strings.Fields(command)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = env
	cmd.Stdout = &p.stdout
	cmd.Stderr = &p.stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	go func() {
		defer close(p.ended)
		defer cancel()
		p.err = cmd.Run()
	}()
	t.Cleanup(func() { <-p.ended })
	return p
}

func (p *program) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// wait waits for the end of the program, which has to succeed, and returns its standard output.
func (p *program) wait() string {
	p.t.Helper()
	<-p.ended
	if p.err != nil {
		p.t.Fatalf("%s: %v (`make test-frameworks` installs missing programs)\n%s\n%s", p.command, p.err, p.stdout.String(), tail(p.stderr.String(), 60))
	}
	return p.stdout.String()
}

// runProgram runs a command line in dir, and returns its standard output.
func runProgram(t *testing.T, dir string, env []string, command string) string {
	t.Helper()
	return startProgram(t, dir, env, command).wait()
}
