package sql

import (
	"fmt"
	"reflect"
	"strings"
	"sync"
	"unicode"
)

// Statements contains the SQL statements that relays execute. Each field is the text of the file with its name: ClaimNew is
// statement/claim_new.sql. The comment at the top of each file describes the parameters, which are passed as pgx.StrictNamedArgs, and the
// columns of the result.
type Statements struct {
	ClaimNew         string
	ClaimNotified    string
	ClaimDue         string
	ClaimByID        string
	FindClaimable    string
	FindClaimed      string
	TakeOver         string
	RenewLeases      string
	Mark             string
	MarkPublished    string
	DeletePublished  string
	MarkBeforeDelete string
	FindUnmarked     string
	FindLocked       string
	RetryWaiting     string
	Release          string
	Sweep            string
	FindResumable    string
	ResumeEvents     string
	MoveBookmarks    string
	Prune            string
	FindPrunable     string
	PruneBookmarks   string
	Gauges           string
	SaveReport       string
}

// ForRelay returns the Statements for a schema.
func ForRelay(schema string) (*Statements, error) { return load[Statements](templateData(schema)) }

// DatabaseStatements contains the SQL statements that are the same for all schemas.
type DatabaseStatements struct {
	CheckCommits    string
	FindCounters    string
	FindExposures   string
	FindLock        string
	FindLockHolders string
	FindSchemas     string
	InspectSchema   string
	LockPresence    string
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
	ListUnpublished    string
	ListHeld           string
	HasNonV7Ids        string
	Preview            string
	CountFollowing     string
	RedeliveryWarnings string
	ShowEvent          string
	ShowWaiting        string
	FindRefusal        string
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
	Counts             string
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
	DoctorPrivileges     string
	DoctorFunctions      string
	DoctorTrigger        string
	DoctorIndexes        string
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

// load returns a struct of type T, whose fields are all strings. It reads each field from the SQL file with its name: ClaimNew from
// claim_new.sql. The files are templates, and data contains the values to insert.
func load[T any](data map[string]any) (*T, error) {
	var statements T
	fields := reflect.ValueOf(&statements).Elem()
	for i := range fields.NumField() {
		name := "statement/" + snakeCase(fields.Type().Field(i).Name) + ".sql"
		text, err := files.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("reading embedded SQL: %w", err)
		}
		rendered, err := render(name, removeComments(string(text)), data)
		if err != nil {
			return nil, err
		}
		fields.Field(i).SetString(rendered)
	}
	return &statements, nil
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

// snakeCase turns ClaimNew into claim_new.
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
