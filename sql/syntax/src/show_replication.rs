//! SHOW statements about replication, which proxies and monitors poll. They answer as a MySQL server that has no binary log and
//! is not a replica: with the usual columns and no rows.

use super::Scanner;

// In these lists of columns, `#` marks an integer.
const REPLICA_STATUS: &str = "\
    Replica_IO_State Source_Host Source_User #Source_Port #Connect_Retry Source_Log_File #Read_Source_Log_Pos \
    Relay_Log_File #Relay_Log_Pos Relay_Source_Log_File Replica_IO_Running Replica_SQL_Running Replicate_Do_DB \
    Replicate_Ignore_DB Replicate_Do_Table Replicate_Ignore_Table Replicate_Wild_Do_Table Replicate_Wild_Ignore_Table \
    #Last_Errno Last_Error #Skip_Counter #Exec_Source_Log_Pos #Relay_Log_Space Until_Condition Until_Log_File \
    #Until_Log_Pos Source_SSL_Allowed Source_SSL_CA_File Source_SSL_CA_Path Source_SSL_Cert Source_SSL_Cipher \
    Source_SSL_Key #Seconds_Behind_Source Source_SSL_Verify_Server_Cert #Last_IO_Errno Last_IO_Error #Last_SQL_Errno \
    Last_SQL_Error Replicate_Ignore_Server_Ids #Source_Server_Id Source_UUID Source_Info_File #SQL_Delay \
    #SQL_Remaining_Delay Replica_SQL_Running_State #Source_Retry_Count Source_Bind Last_IO_Error_Timestamp \
    Last_SQL_Error_Timestamp Source_SSL_Crl Source_SSL_Crlpath Retrieved_Gtid_Set Executed_Gtid_Set #Auto_Position \
    Replicate_Rewrite_DB Channel_Name Source_TLS_Version Source_public_key_path #Get_Source_public_key \
    Network_Namespace";
const REPLICAS: &str = "#Server_Id Host #Port #Source_Id Replica_UUID";
const SLAVE_HOSTS: &str = "#Server_id Host #Port #Master_id Slave_UUID";

/// Passes the words after SHOW if they are about replication, and returns the query that they stand for.
pub(super) fn query(scanner: &mut Scanner<'_>) -> Option<String> {
    let subjects = ["REPLICA STATUS", "SLAVE STATUS", "REPLICAS", "SLAVE HOSTS"];
    let columns = match scanner.take_one(&subjects)? {
        "REPLICA STATUS" => REPLICA_STATUS,
        "SLAVE STATUS" => &REPLICA_STATUS.replace("Replica_", "Slave_").replace("Source", "Master"),
        "REPLICAS" => REPLICAS,
        _ => SLAVE_HOSTS,
    };
    let item = |name: &str| match name.strip_prefix('#') {
        Some(name) => format!("0 AS `{name}`"),
        None => format!("'' AS `{name}`"),
    };
    let items: Vec<String> = columns.split(' ').map(item).collect();
    Some(format!("SELECT {} LIMIT 0", items.join(", ")))
}
