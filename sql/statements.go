package sql

import (
	"fmt"
	"reflect"
	"strings"
	"sync"
	"unicode"
)

// Statements contains the SQL statements that relays execute. Each field is the text of the file with its name: MarkPublished is
// statement/mark_published.sql. The comment at the top of each file describes the parameters, which are passed by their names, and the result.
type Statements struct {
	Claim          map[string]string // by the name of the search in fragment/search.sql
	Mark           string
	MarkPublished  string
	Scan           string
	FindParked     string
	ReadOwner      string
	TakeOver       string
	EndFrozenOwner string
	Heartbeat      string
	Resign         string
	Prune          string
	FindPrunable   string
	Gauges         string
	SaveReport     string
}

// ForRelay returns the Statements for a schema.
func ForRelay(schema string) (*Statements, error) {
	data := templateData(schema)
	statements, err := load[Statements](data)
	if err != nil {
		return nil, err
	}
	statements.Claim = map[string]string{}
	for _, search := range []string{"new", "lane", "gates", "keys", "ids"} {
		data["search"] = search
		if statements.Claim[search], err = loadStatement("Claim", data); err != nil {
			return nil, err
		}
	}
	return statements, nil
}

// DatabaseStatements contains the SQL statements that are the same for all schemas.
type DatabaseStatements struct {
	CheckPrivileges string
	CheckCommits    string
	FindCounters    string
	FindExposures   string
	FindLock        string
	FindLockHolders string
	FindSchemas     string
	InspectSchema   string
	Setup           string
}

// ForDatabase returns the DatabaseStatements. Do not change them.
var ForDatabase = sync.OnceValue(func() *DatabaseStatements {
	statements, err := load[DatabaseStatements](templateData(""))
	if err != nil {
		panic(err) // depends only on embedded files
	}
	return statements
})

// OperatorStatements contains the SQL statements with which people inspect and change events, through the commands and the HTTP API.
type OperatorStatements struct {
	Enqueue            string
	ListEvents         string
	ListHeld           string
	HasEventType       string
	HasNonV7Ids        string
	Preview            string
	CountFollowing     string
	RedeliveryWarnings string
	ShowEvent          string
	ShowOwner          string
	Redeliver          string
	Discard            string
	Pause              string
	Resume             string
	ListPauses         string
	SortNewestFirst    string
	CountPrunable      string
	CountFailures      string
	ListAudit          string
	Status             string
	Relays             string
}

// ForOperators returns the OperatorStatements for a schema.
func ForOperators(schema string) (*OperatorStatements, error) {
	return load[OperatorStatements](templateData(schema))
}

// DoctorStatements contains the SQL statements with which `outbox-relay doctor` looks for problems.
type DoctorStatements struct {
	DoctorServer         string
	DoctorTable          string
	DoctorObjects        string
	DoctorSequence       string
	AdvanceSequence      string
	DoctorHolders        string
	DoctorSchemaCreators string
	DoctorWakeupLocks    string
}

// ForDoctor returns the DoctorStatements for a schema.
func ForDoctor(schema string) (*DoctorStatements, error) {
	return load[DoctorStatements](templateData(schema))
}

// load returns a struct of type T, with a statement in each field that is a string.
func load[T any](data map[string]any) (*T, error) {
	var statements T
	for field, value := range reflect.ValueOf(&statements).Elem().Fields() {
		if value.Kind() != reflect.String {
			continue
		}
		text, err := loadStatement(field.Name, data)
		if err != nil {
			return nil, err
		}
		value.SetString(text)
	}
	return &statements, nil
}

// loadStatement reads the file of a statement: mark_published.sql for MarkPublished. The file is a template, and data contains the values to insert.
func loadStatement(name string, data map[string]any) (string, error) {
	name = "statement/" + snakeCase(name) + ".sql"
	text, err := files.ReadFile(name)
	if err != nil {
		return "", fmt.Errorf("reading embedded SQL: %w", err)
	}
	return render(name, removeComments(string(text)), data)
}

// removeComments removes the lines that contain only a comment, so that pg_stat_activity shows the statement itself.
func removeComments(text string) string {
	var b strings.Builder
	b.Grow(len(text))
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(strings.TrimLeft(line, " "), "--") {
			b.WriteString(line)
		}
	}
	return b.String()
}

// snakeCase turns MarkPublished into mark_published.
func snakeCase(name string) string {
	var b strings.Builder
	for i, r := range name {
		if i > 0 && unicode.IsUpper(r) && !unicode.IsUpper(rune(name[i-1])) {
			b.WriteByte('_')
		}
		b.WriteRune(unicode.ToLower(r))
	}
	return b.String()
}
